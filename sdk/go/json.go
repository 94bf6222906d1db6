package courant

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// unmarshalJSON differs from [json.Unmarshal] in two ways. A string receives the text of any
// payload but a JSON string or null. An interface receives an integer that a float64 would round
// as an int64, a uint64 or a [json.Number].
func unmarshalJSON(payload []byte, target any) error {
	if text, ok := target.(*string); ok && utf8.Valid(payload) && string(payload) != "null" {
		*text = string(payload)
		_ = json.Unmarshal(payload, text) // Only a JSON string replaces the text.
		return nil
	}
	if !hasLongNumber(payload) || !json.Valid(payload) {
		return json.Unmarshal(payload, target)
	}
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()
	if err := decoder.Decode(target); err != nil {
		return err
	}
	convertNumbers(reflect.ValueOf(target))
	return nil
}

// hasLongNumber reports whether the payload has as many consecutive digits as 2⁵³.
func hasLongNumber(payload []byte) bool {
	digits := 0
	for _, b := range payload {
		if digits++; b < '0' || b > '9' {
			digits = 0
		} else if digits == 16 {
			return true
		}
	}
	return false
}

// convertNumbers replaces each json.Number that the decoder has stored in an interface.
func convertNumbers(v reflect.Value) {
	if !v.IsValid() || reflect.PointerTo(v.Type()).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return
	}
	switch v.Kind() {
	case reflect.Interface, reflect.Pointer:
		if inner := v.Elem(); v.Kind() == reflect.Pointer || inner.Kind() != reflect.String {
			convertNumbers(inner)
		} else if number, ok := inner.Interface().(json.Number); ok {
			v.Set(reflect.ValueOf(exactNumber(number)))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			if field.IsExported() || field.Anonymous && field.Type.Kind() == reflect.Struct {
				convertNumbers(v.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			convertNumbers(v.Index(i))
		}
	case reflect.Map:
		item := reflect.New(v.Type().Elem()).Elem()
		for _, key := range v.MapKeys() {
			item.Set(v.MapIndex(key))
			convertNumbers(item)
			v.SetMapIndex(key, item)
		}
	}
}

func exactNumber(number json.Number) any {
	text := number.String()
	float, err := number.Float64()
	if err == nil && (max(float, -float) < 1<<53 || strings.ContainsAny(text, ".eE")) {
		return float
	}
	if signed, err := number.Int64(); err == nil {
		return signed
	}
	if unsigned, err := strconv.ParseUint(text, 10, 64); err == nil {
		return unsigned
	}
	// JavaScript and Go write a float such as 1e20 without an exponent.
	if strconv.FormatFloat(float, 'f', -1, 64) == text {
		return float
	}
	return number
}
