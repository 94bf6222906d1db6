package courant

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/courant/internal/wire"
	"example.com/courant/msgpack"
)

// An Envelope is the properties and the payload of a message, without its delivery.
type Envelope struct {
	Properties
	Payload []byte
}

// A Format is a serialization of an [Envelope]. All Courant SDKs can read all of them.
type Format uint8

// The serializations.
const (
	FormatJSON Format = iota
	FormatMessagePack
	FormatBinary
)

// envelopeFields lists the keys of the JSON and MessagePack forms, in order.
var envelopeFields = []struct {
	name    string
	tag     byte
	isBytes bool
}{
	{"content_type", wire.TagContentType, false},
	{"content_encoding", wire.TagContentEncoding, false},
	{"correlation_id", wire.TagCorrelationID, true},
	{"reply_to", wire.TagReplyTo, false},
	{"timestamp", wire.TagTimestamp, false},
	{"app_id", wire.TagAppID, false},
	{"user_id", wire.TagUserID, false},
	{"ttl", wire.TagTTL, false},
	{"priority", wire.TagPriority, false},
	{"ordering_key", wire.TagOrderingKey, true},
	{"delay", wire.TagDelay, false},
	{"deliver_at", wire.TagDeliverAt, false},
	{"dedup_key", wire.TagDedupKey, true},
}

func isNumeric(tag byte) bool {
	return tag == wire.TagTimestamp || tag == wire.TagTTL || tag == wire.TagPriority ||
		tag == wire.TagDelay || tag == wire.TagDeliverAt
}

// Encode serializes the whole message, for example to store it in a file.
func (e *Envelope) Encode(format Format) ([]byte, error) {
	properties, err := e.appendTo(nil)
	if err != nil {
		return nil, invalid("message: %w", err)
	}
	if format == FormatBinary {
		return wire.AppendBytes32(wire.AppendBytes32(nil, properties), e.Payload), nil
	}
	// The binary form is the intermediate step, because it has validated and normalized values.
	var fields, headers Headers
	values := map[byte][]byte{}
	_ = wire.ParseProperties(properties, func(tag byte, value []byte) {
		if values[tag] = value; tag == wire.TagHeader {
			name, value := wire.ParseHeader(value)
			headers = append(headers, HeaderField{name, format.headerValue(value)})
		}
	})
	for _, f := range envelopeFields {
		switch value, ok := values[f.tag]; {
		case !ok:
		case f.isBytes:
			fields = append(fields, format.bytesField(f.name, value))
		case isNumeric(f.tag):
			fields = append(fields, HeaderField{f.name, wire.Number(value)})
		default:
			fields = append(fields, HeaderField{f.name, string(value)})
		}
	}
	if len(headers) > 0 {
		fields = append(fields, HeaderField{"headers", headers})
	}
	fields = append(fields, format.bytesField("payload", e.Payload))
	if format == FormatJSON {
		return appendJSON(nil, fields)
	}
	return appendMessagePack(nil, fields)
}

func (f Format) bytesField(name string, value []byte) HeaderField {
	switch {
	case f != FormatJSON:
		return HeaderField{name, append([]byte{}, value...)}
	case utf8.Valid(value):
		return HeaderField{name, string(value)}
	}
	return HeaderField{name + "_base64", value}
}

func (f Format) headerValue(value any) any {
	switch value := value.(type) {
	case time.Time:
		return Headers{{"timestamp", value.UnixMilli()}}
	case []byte:
		if f == FormatJSON {
			return Headers{{"base64", value}}
		}
	}
	return value
}

// appendJSON writes Headers as an object in their order, and keeps floats apart from integers.
func appendJSON(b []byte, value any) (_ []byte, err error) {
	if fields, ok := value.(Headers); ok {
		b = append(b, '{')
		for i, field := range fields {
			if i > 0 {
				b = append(b, ',')
			}
			b, _ = appendJSON(b, field.Name)
			if b, err = appendJSON(append(b, ':'), field.Value); err != nil {
				return nil, err
			}
		}
		return append(b, '}'), nil
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, invalid("message: %w", err)
	}
	b = append(b, bytes.TrimSpace(text.Bytes())...)
	if _, ok := value.(float64); ok && !bytes.ContainsAny(text.Bytes(), ".e") {
		b = append(b, ".0"...)
	}
	return b, nil
}

func appendMessagePack(b []byte, value any) (_ []byte, err error) {
	fields, ok := value.(Headers)
	switch n := len(fields); {
	case !ok:
		encoded, err := msgpack.Marshal(value)
		return append(b, encoded...), err
	case n > math.MaxUint16:
		return nil, invalid("message: it has %d headers", n)
	case n < 16:
		b = append(b, 0x80|byte(n))
	default:
		b = append(b, 0xde, byte(n>>8), byte(n))
	}
	for _, field := range fields {
		b, _ = appendMessagePack(b, field.Name)
		if b, err = appendMessagePack(b, field.Value); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// DecodeEnvelope reverses [Envelope.Encode]. The headers of the JSON and MessagePack forms are
// returned in the order of their names. An error matches [ErrDecode].
func DecodeEnvelope(format Format, data []byte) (*Envelope, error) {
	e := &Envelope{}
	var fields map[string]any
	var err error
	switch format {
	case FormatBinary:
		var properties []byte
		if properties, e.Payload, err = wire.ParseEnvelope(bytes.Clone(data)); err == nil {
			err = e.parse(properties)
		}
	case FormatMessagePack:
		err = msgpack.Unmarshal(data, &fields)
	default:
		fields, err = parseJSONObject(data)
	}
	if err == nil && format != FormatBinary {
		err = e.setFields(fields)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDecode, err)
	}
	return e, nil
}

// parseJSONObject returns numbers as json.Number.
func parseJSONObject(data []byte) (fields map[string]any, err error) {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err = decoder.Decode(&fields); err == nil && !json.Valid(data) {
		err = errors.New("there is more data after the object")
	}
	return fields, err
}

func (e *Envelope) setFields(fields map[string]any) (err error) {
	if fields == nil {
		return errors.New("a message must be an object")
	}
	for _, f := range envelopeFields {
		var value []byte
		if number, ok := toNumber(fields[f.name]).(int64); ok && number >= 0 && isNumeric(f.tag) {
			value = wire.AppendNumber(nil, f.tag, uint64(number))[wire.HeadSize:]
		} else if value, err = bytesOf(fields, f.name); err != nil {
			return err
		} else if value != nil && isNumeric(f.tag) {
			return fmt.Errorf("%s must be a number", f.name)
		}
		if value != nil {
			e.set(f.tag, value)
		}
	}
	headers, ok := fields["headers"].(map[string]any)
	if !ok && fields["headers"] != nil {
		return errors.New("headers must be an object")
	}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		value, err := toHeaderValue(headers[name])
		if err != nil {
			return fmt.Errorf("header %q: %w", name, err)
		}
		e.Headers = append(e.Headers, HeaderField{name, value})
	}
	e.Payload, err = bytesOf(fields, "payload")
	return err
}

func bytesOf(fields map[string]any, name string) ([]byte, error) {
	if encoded, ok := fields[name+"_base64"].(string); ok {
		return base64.StdEncoding.DecodeString(encoded)
	}
	switch value := fields[name].(type) {
	case nil:
		return nil, nil
	case string:
		return []byte(value), nil
	case []byte:
		return value, nil
	}
	return nil, fmt.Errorf("%s has the wrong type", name)
}

// toNumber converts a json.Number to an int64 or a float64, and leaves other values unchanged.
func toNumber(value any) any {
	number, ok := value.(json.Number)
	if !ok {
		return value
	}
	if n, err := number.Int64(); err == nil && !strings.ContainsAny(number.String(), ".eE") {
		return n
	}
	f, _ := number.Float64()
	return f
}

func toHeaderValue(value any) (any, error) {
	switch value := toNumber(value).(type) {
	case nil, bool, int64, float64, string, []byte:
		return value, nil
	case map[string]any:
		if ms, ok := toNumber(value["timestamp"]).(int64); ok {
			return time.UnixMilli(ms), nil
		}
		if text, ok := value["float"].(string); ok {
			return strconv.ParseFloat(text, 64)
		}
		if encoded, ok := value["base64"].(string); ok {
			return base64.StdEncoding.DecodeString(encoded)
		}
	}
	return nil, errors.New("the value has the wrong type")
}
