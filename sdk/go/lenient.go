package courant

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"regexp"
	"strings"
	"time"
)

var (
	naiveTimePattern = regexp.MustCompile(`^"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?"$`)
	unmarshalerType  = reflect.TypeFor[json.Unmarshaler]()
)

// adaptJSON rewrites the values that other languages send and encoding/json rejects for the type t.
// PHP's empty array becomes an empty map, and Python's time without an offset becomes UTC.
func adaptJSON(value json.RawMessage, t reflect.Type, depth int) json.RawMessage {
	// Each level parses its value again, so the limit keeps a deeply nested payload cheap.
	const depthMax = 32
	var items []json.RawMessage
	var fields map[string]json.RawMessage
	switch kind := t.Kind(); {
	case depth > depthMax:
	case kind == reflect.Pointer:
		return adaptJSON(value, t.Elem(), depth+1)
	case t == reflect.TypeFor[time.Time]() && naiveTimePattern.Match(value):
		return []byte(string(value[:len(value)-1]) + `Z"`)
	case reflect.PointerTo(t).Implements(unmarshalerType):
	case kind == reflect.Map && json.Unmarshal(value, &items) == nil && items != nil:
		if len(items) == 0 {
			return []byte("{}")
		}
	case (kind == reflect.Slice || kind == reflect.Array) && json.Unmarshal(value, &items) == nil:
		for i, item := range items {
			items[i] = adaptJSON(item, t.Elem(), depth+1)
		}
		return rejoinJSON(items)
	case (kind == reflect.Map || kind == reflect.Struct) && json.Unmarshal(value, &fields) == nil:
		for key, field := range fields {
			if fieldType := typeAtKey(t, key); fieldType != nil {
				fields[key] = adaptJSON(field, fieldType, depth+1)
			}
		}
		return rejoinJSON(fields)
	}
	return value
}

// typeAtKey returns the type in a map or struct that receives a key, or nil if there is none.
func typeAtKey(t reflect.Type, key string) (found reflect.Type) {
	if t.Kind() == reflect.Map {
		return t.Elem()
	}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch name = cmp.Or(name, f.Name); {
		case !f.IsExported():
		case name == key:
			return f.Type
		case found == nil && strings.EqualFold(name, key):
			found = f.Type
		}
	}
	return found
}

func rejoinJSON(parts any) json.RawMessage {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(parts) // The parts are valid JSON.
	return out.Bytes()
}
