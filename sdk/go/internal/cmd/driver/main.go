// Command driver runs the shared scenarios of the SDKs. See sdk/runner/README.md for its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"example.com/courant"
)

type (
	object = map[string]any
	millis int64
)

func (m millis) duration() time.Duration { return time.Duration(m) * time.Millisecond }

type command struct {
	message
	Op, URL, Config, Token string
	TokenURL               string `json:"token_url"`
	CAFile                 string `json:"ca_file"`
	CertFile               string `json:"cert_file"`
	KeyFile                string `json:"key_file"`
	Declare                *bool
	Timeout                millis `json:"timeout_ms"`
	MS                     millis
	Messages               []message
	Count, Keys            int
	QueueSize              int    `json:"queue_size"`
	WhenFull               string `json:"when_full"`
	Rate                   float64
	MaxRetries             *int `json:"max_retries"`
	Connections            int
	ID                     string
	From, Subscriber       string
	Concurrency, Buffer    int
	Lease                  millis  `json:"lease_ms"`
	Grace                  *millis `json:"grace_ms"`
	Actions                []action
	Middleware             []layer
	Settings               struct {
		MaxAttempts int64  `json:"max_attempts"`
		MaxLength   int64  `json:"max_length"`
		RetryDelay  millis `json:"retry_delay_ms"`
	}
}

var output sync.Mutex

func emit(line object) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}

func main() {
	var d driver
	defer d.test.end()
	input := json.NewDecoder(os.Stdin)
	input.UseNumber()
	for {
		var c command
		if err := input.Decode(&c); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		if result, err := d.execute(&c); err != nil {
			emit(object{"error": describe(err)})
		} else {
			emit(object{"ok": result})
		}
	}
}

func describe(err error) object {
	described := object{"message": err.Error(), "unknown": errors.Is(err, courant.ErrOutcomeUnknown)}
	var lost *courant.ConnectionError
	var rejected *courant.Error
	var missing *courant.NoResultError
	switch {
	case errors.As(err, &missing):
		described["kind"], described["state"] = "no_result", missing.Status.State
	case errors.Is(err, courant.ErrInvalid):
		described["kind"] = "config"
	case errors.As(err, &rejected):
		described["kind"], described["retry"] = "broker", rejected.Retry.String()
		described["number"], described["name"] = rejected.Number, rejected.Name
	case errors.As(err, &lost):
		described["kind"] = "connection"
	case errors.Is(err, context.DeadlineExceeded):
		described["kind"] = "timeout"
	}
	return described
}
