package main

import (
	"encoding/hex"
	"encoding/json"
	"log"
	"time"

	"example.com/courant"
)

type message struct {
	To              string
	Text, Hex       *string
	JSON, Msgpack   any
	Size            int
	ContentType     string `json:"content_type"`
	ContentEncoding string `json:"content_encoding"`
	CorrelationID   string `json:"correlation_id"`
	ReplyTo         string `json:"reply_to"`
	AppID           string `json:"app_id"`
	Timestamp       int64
	Priority        uint8
	Ordering, Dedup string
	TTL             millis `json:"ttl_ms"`
	Delay           millis `json:"delay_ms"`
	Headers         object
}

func (m *message) value() any {
	switch {
	case m.Text != nil:
		return *m.Text
	case m.JSON != nil:
		return m.JSON
	case m.Msgpack != nil:
		return withNumbers(m.Msgpack)
	case m.Hex != nil:
		payload, err := hex.DecodeString(*m.Hex)
		if err != nil {
			log.Fatal(err)
		}
		return payload
	}
	return pattern(m.Size)
}

func (m *message) options() []courant.PublishOption {
	p := courant.Properties{
		ContentType: m.ContentType, ContentEncoding: m.ContentEncoding,
		CorrelationID: m.CorrelationID, ReplyTo: m.ReplyTo, AppID: m.AppID, Priority: m.Priority,
	}
	if m.Timestamp != 0 {
		p.Timestamp = time.UnixMilli(m.Timestamp)
	}
	options := []courant.PublishOption{
		courant.WithProperties(p), courant.Ordering(m.Ordering), courant.Dedup(m.Dedup),
		courant.TTL(m.TTL.duration()), courant.Delay(m.Delay.duration()),
	}
	if m.Msgpack != nil && m.ContentType == "" {
		options = append(options, courant.MessagePack())
	}
	for name, value := range m.Headers {
		options = append(options, courant.Header(name, withNumbers(value)))
	}
	return options
}

// withNumbers replaces each json.Number with an int64 or a float64.
func withNumbers(value any) any {
	switch value := value.(type) {
	case json.Number:
		if n, err := value.Int64(); err == nil {
			return n
		}
		f, _ := value.Float64()
		return f
	case []any:
		for i := range value {
			value[i] = withNumbers(value[i])
		}
	case object:
		for key := range value {
			value[key] = withNumbers(value[key])
		}
	}
	return value
}

func pattern(size int) []byte {
	payload := make([]byte, size)
	for i := range payload {
		payload[i] = byte(i % 251)
	}
	return payload
}

func received(m *courant.Message[any]) object {
	headers := object{}
	for _, header := range m.Headers {
		headers[header.Name] = header.Value
	}
	shown := object{
		"id": m.ID, "attempt": m.Attempt, "size": len(m.Payload), "headers": headers,
		"content_type": m.ContentType, "content_encoding": m.ContentEncoding,
		"correlation_id": m.CorrelationID, "reply_to": m.ReplyTo, "app_id": m.AppID,
		"timestamp": m.Timestamp.UnixMilli(), "priority": m.Priority, "ordering": m.OrderingKey,
	}
	switch payload, isBytes := m.Data.([]byte); {
	case !isBytes:
		shown["data"] = m.Data
	case len(payload) > 1024:
		shown["intact"] = string(payload) == string(pattern(len(payload)))
	default:
		shown["hex"] = hex.EncodeToString(payload)
	}
	return shown
}
