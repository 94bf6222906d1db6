package msgpack

import (
	"encoding"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"
)

// Unmarshal decodes data into the value that v points to. It ignores unknown struct fields.
//
// In an interface, it stores nil, bool, int64, uint64 (only above the range of int64), float64,
// string, []byte, [time.Time], []any, map[string]any, or map[any]any if a key is not a string.
//
// An empty array decodes into a map, and a time string without an offset is UTC, because PHP and
// Python send these forms.
func Unmarshal(data []byte, v any) error {
	target := reflect.ValueOf(v)
	if target.Kind() != reflect.Pointer || target.IsNil() {
		return fmt.Errorf("msgpack: cannot decode into %T: pass a pointer that is not nil", v)
	}
	p := parser{rest: data}
	value := p.value(0)
	if len(p.rest) > 0 {
		p.fail(errors.New("msgpack: there is more data after the value"))
	}
	if p.err != nil {
		return p.err
	}
	if err := assign(target.Elem(), value); err != nil {
		return fmt.Errorf("msgpack: %w", err)
	}
	return nil
}

func assign(to reflect.Value, value any) error {
	from := reflect.ValueOf(value)
	switch {
	case value == nil:
		to.SetZero()
		return nil
	case from.Type().AssignableTo(to.Type()):
		to.Set(from)
		return nil
	case to.Kind() == reflect.Pointer:
		if to.IsNil() {
			to.Set(reflect.New(to.Type().Elem()))
		}
		return assign(to.Elem(), value)
	}
	if text, ok := value.(string); ok {
		if to.Type() == timeType {
			if naive, err := time.Parse("2006-01-02T15:04:05", text); err == nil {
				return assign(to, naive)
			}
		}
		if parser, ok := to.Addr().Interface().(encoding.TextUnmarshaler); ok {
			return parser.UnmarshalText([]byte(text))
		}
	}
	switch value := value.(type) {
	case []any:
		return assignList(to, value)
	case map[string]any:
		if isStruct(to.Type()) {
			return assignStruct(to, value)
		}
		return assignMap(to, value)
	case map[any]any:
		return assignMap(to, value)
	}
	if !fits(to, from) {
		return mismatch(to, value)
	}
	to.Set(from.Convert(to.Type()))
	return nil
}

// fits reports whether converting a scalar to the type of to preserves its meaning.
func fits(to, from reflect.Value) bool {
	switch value := from.Interface().(type) {
	case int64:
		return to.CanFloat() || to.CanInt() && !to.OverflowInt(value) ||
			to.CanUint() && value >= 0 && !to.OverflowUint(uint64(value))
	case uint64:
		return to.CanFloat() || to.CanUint() && !to.OverflowUint(value)
	case float64:
		// JavaScript encodes large integers as floats.
		if to.CanFloat() || value != math.Trunc(value) || math.Abs(value) > 1<<53 {
			return to.CanFloat()
		}
		return fits(to, reflect.ValueOf(int64(value)))
	case string, []byte:
		isBytes := to.Kind() == reflect.Slice && to.Type().Elem().Kind() == reflect.Uint8
		return (isBytes || to.Kind() == reflect.String) && from.CanConvert(to.Type())
	}
	return from.Kind() == to.Kind() && from.CanConvert(to.Type())
}

func assignList(to reflect.Value, list []any) error {
	if to.Kind() == reflect.Map && len(list) == 0 {
		return assignMap(to, map[any]any{})
	}
	if to.Kind() == reflect.Slice {
		to.Set(reflect.MakeSlice(to.Type(), len(list), len(list)))
	} else if to.Kind() != reflect.Array || to.Len() != len(list) {
		return mismatch(to, list)
	}
	for i, item := range list {
		if err := assign(to.Index(i), item); err != nil {
			return fmt.Errorf("item %d: %w", i, err)
		}
	}
	return nil
}

func assignMap[K comparable](to reflect.Value, pairs map[K]any) error {
	if to.Kind() != reflect.Map {
		return mismatch(to, pairs)
	}
	if to.IsNil() {
		to.Set(reflect.MakeMapWithSize(to.Type(), len(pairs)))
	}
	for k, v := range pairs {
		key, value := reflect.New(to.Type().Key()).Elem(), reflect.New(to.Type().Elem()).Elem()
		if err := errors.Join(assign(key, k), assign(value, v)); err != nil {
			return fmt.Errorf("key %v: %w", k, err)
		}
		to.SetMapIndex(key, value)
	}
	return nil
}

func assignStruct(to reflect.Value, pairs map[string]any) error {
	fields := fieldsOf(to.Type())
	for name, value := range pairs {
		f, ok := findField(fields, name)
		if !ok {
			continue
		}
		target := to
		for _, i := range f.index {
			if target.Kind() == reflect.Pointer && target.IsNil() {
				if !target.CanSet() {
					return fmt.Errorf("field %s is in an unexported embedded pointer", name)
				}
				target.Set(reflect.New(target.Type().Elem()))
			}
			target = reflect.Indirect(target).Field(i)
		}
		if err := assign(target, value); err != nil {
			return fmt.Errorf("field %s: %w", name, err)
		}
	}
	return nil
}

func mismatch(to reflect.Value, value any) error {
	return fmt.Errorf("cannot store this %T in a value of type %s", value, to.Type())
}
