package courant_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"testing"
	"time"

	"example.com/courant"
)

func TestWebhookVectors(t *testing.T) {
	data, err := os.ReadFile("../webhook-vectors.json")
	check(t, err)
	var vectors []struct {
		Name, Expect   string
		Secrets        []string
		Headers        map[string]string
		Body           []byte `json:"body_base64"`
		Now, Tolerance int64
	}
	check(t, json.Unmarshal(data, &vectors))
	expected := map[string]error{
		"secret": courant.ErrInvalid, "header": courant.ErrWebhookHeader,
		"signature": courant.ErrWebhookSignature, "timestamp": courant.ErrWebhookTimestamp,
	}
	for _, v := range vectors {
		header := http.Header{}
		for name, value := range v.Headers {
			header[name] = []string{value}
		}
		if len(v.Secrets) == 0 {
			v.Secrets = []string{""}
		}
		options := []courant.WebhookOption{
			courant.ReceivedAt(time.Unix(v.Now, 0)), courant.OtherSecrets(v.Secrets[1:]...),
		}
		if v.Tolerance != 0 {
			options = append(options, courant.Tolerance(time.Duration(v.Tolerance)*time.Second))
		}
		webhook, err := courant.VerifyWebhook(v.Secrets[0], header, v.Body, options...)
		if !errors.Is(err, expected[v.Expect]) || err == nil && webhook.ID != "msg_1" {
			t.Errorf("%s: expected %s, but got %v and %v", v.Name, v.Expect, webhook, err)
		}
	}
}
