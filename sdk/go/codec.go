package courant

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode/utf8"

	"example.com/courant/msgpack"
)

// The content types that need no [WithCodec].
const (
	ContentTypeText        = "text/plain; charset=utf-8"
	ContentTypeJSON        = "application/json"
	ContentTypeMessagePack = "application/msgpack"
)

// A Codec converts values to and from the payloads of one content type. Its functions have the
// signatures of those in encoding/json, and must be safe for concurrent use.
type Codec struct {
	Marshal   func(value any) ([]byte, error)
	Unmarshal func(payload []byte, target any) error
}

// codecs maps media types to their codecs.
type codecs map[string]Codec

func defaultCodecs() codecs {
	packed := Codec{lossless(msgpack.Marshal, "\x80"), msgpack.Unmarshal}
	return codecs{
		ContentTypeJSON:           {lossless(json.Marshal, "{}"), unmarshalJSON},
		ContentTypeMessagePack:    packed,
		"application/x-msgpack":   packed,
		"application/vnd.msgpack": packed,
	}
}

func mediaType(contentType string) string {
	name, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(name))
}

func (c codecs) find(contentType string) (Codec, bool) {
	name := mediaType(contentType)
	codec, ok := c[name]
	if !ok && strings.HasSuffix(name, "+json") {
		return c[ContentTypeJSON], true
	}
	return codec, ok
}

// encode returns the payload and its content type.
func (c codecs) encode(value any, contentType string) ([]byte, string, error) {
	if raw, ok := value.([]byte); ok {
		return raw, contentType, nil
	}
	text, isText := value.(string)
	if contentType == "" && isText {
		contentType = ContentTypeText
	} else if contentType == "" {
		contentType = ContentTypeJSON
	}
	codec, ok := c.find(contentType)
	switch {
	case ok:
		payload, err := codec.Marshal(value)
		return payload, contentType, err
	case isText && !utf8.ValidString(text):
		return nil, "", errors.New("the string is not UTF-8: publish it as []byte")
	case isText:
		return []byte(text), contentType, nil
	}
	return nil, "", fmt.Errorf("there is no codec for %q: add one with WithCodec, or publish []byte",
		contentType)
}

func (c codecs) decode(payload []byte, contentType string, target any) error {
	if raw, ok := target.(*[]byte); ok {
		*raw = payload
		return nil
	}
	if codec, ok := c.find(contentType); ok {
		return codec.Unmarshal(payload, target)
	}
	isText := strings.HasPrefix(mediaType(contentType), "text/")
	if isText && !utf8.Valid(payload) {
		return errors.New("the text is not UTF-8: receive it as []byte")
	}
	switch target := target.(type) {
	case *string:
		*target = string(payload)
	case *any:
		if *target = payload; isText {
			*target = string(payload)
		}
	default:
		return c[ContentTypeJSON].Unmarshal(payload, target)
	}
	return nil
}

// unmarshalJSON is [json.Unmarshal], except that a string receives the text of any payload but a
// JSON string or null, and that it accepts the forms that adaptJSON rewrites.
func unmarshalJSON(payload []byte, target any) error {
	if text, ok := target.(*string); ok && utf8.Valid(payload) && string(payload) != "null" {
		*text = string(payload)
		_ = json.Unmarshal(payload, text) // Only a JSON string replaces the text.
		return nil
	}
	err := json.Unmarshal(payload, target)
	if t := reflect.TypeOf(target); err != nil && t != nil {
		return json.Unmarshal(adaptJSON(bytes.TrimSpace(payload), t, 0), target)
	}
	return err
}
