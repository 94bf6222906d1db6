package courant

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// lossless makes a marshal function fail where it would write an empty map for an error or for the
// whole value, because their fields are not exported. empty is the encoding of such a map.
func lossless(marshal func(any) ([]byte, error), empty string) func(any) ([]byte, error) {
	return func(value any) ([]byte, error) {
		payload, err := marshal(value)
		// Searching the payload is cheaper than walking each value.
		if err == nil && bytes.Contains(payload, []byte(empty)) {
			err = findOpaque(reflect.ValueOf(value), 0)
		}
		return payload, err
	}
}

func findOpaque(v reflect.Value, depth int) (err error) {
	const depthMax = 32
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() || depth > depthMax ||
		implements[json.Marshaler](v) || implements[encoding.TextMarshaler](v) {
		return nil
	}
	switch v.Kind() {
	case reflect.Struct:
		return findOpaqueField(v, depth)
	case reflect.Map:
		for it := v.MapRange(); err == nil && it.Next(); {
			err = findOpaque(it.Value(), depth+1)
		}
	case reflect.Slice, reflect.Array:
		hasNumbers := v.Type().Elem().Kind() <= reflect.Complex128
		for i := 0; !hasNumbers && err == nil && i < v.Len(); i++ {
			err = findOpaque(v.Index(i), depth+1)
		}
	}
	return err
}

func findOpaqueField(v reflect.Value, depth int) error {
	fields := reflect.VisibleFields(v.Type())
	if !slices.ContainsFunc(fields, reflect.StructField.IsExported) {
		if implements[error](v) {
			return fmt.Errorf("the error %s has no exported fields: send its text", v.Type())
		} else if depth == 0 && len(fields) > 0 {
			return fmt.Errorf("%s has no exported fields: capitalize their names", v.Type())
		}
	}
	for _, f := range fields {
		isOmitted := f.Tag.Get("json") == "-" || f.Tag.Get("msgpack") == "-"
		if len(f.Index) == 1 && f.IsExported() && !isOmitted {
			if err := findOpaque(v.Field(f.Index[0]), depth+1); err != nil {
				return fmt.Errorf("%s: %w", f.Name, err)
			}
		}
	}
	return nil
}

func implements[T any](v reflect.Value) bool {
	return reflect.PointerTo(v.Type()).Implements(reflect.TypeFor[T]())
}
