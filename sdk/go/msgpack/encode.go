// Package msgpack converts Go values to and from MessagePack.
//
// A struct is a map. Its field names come from the "msgpack" tag, or else from the "json" tag, so
// one type serves both formats. The tag "-" and the option "omitempty" work as in encoding/json.
// A [time.Time] uses the timestamp extension. Any other type that implements
// [encoding.TextMarshaler] is a string.
package msgpack

import (
	"encoding"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"
)

// depthMax limits nesting, so that a cycle or a hostile input cannot overflow the stack.
const depthMax = 512

var (
	errTooDeep = errors.New("msgpack: the value is nested more than 512 levels deep")
	timeType   = reflect.TypeFor[time.Time]()
	textType   = reflect.TypeFor[encoding.TextMarshaler]()
	be         = binary.BigEndian
)

// Marshal returns the MessagePack encoding of v.
func Marshal(v any) ([]byte, error) {
	return appendValue(nil, reflect.ValueOf(v), 0)
}

func appendValue(b []byte, v reflect.Value, depth int) ([]byte, error) {
	if depth > depthMax {
		return nil, errTooDeep
	}
	switch v.Kind() {
	case reflect.Invalid:
		return append(b, 0xc0), nil
	case reflect.Pointer, reflect.Interface:
		return appendValue(b, v.Elem(), depth+1)
	}
	if v.Type() == timeType {
		return appendTime(b, v.Interface().(time.Time)), nil
	}
	if v.Type().Implements(textType) || v.CanAddr() && v.Addr().Type().Implements(textType) {
		if v.CanAddr() {
			v = v.Addr()
		}
		text, err := v.Interface().(encoding.TextMarshaler).MarshalText()
		return appendString(b, string(text)), err
	}
	return appendPlain(b, v, depth)
}

func appendPlain(b []byte, v reflect.Value, depth int) ([]byte, error) {
	switch kind := v.Kind(); {
	case kind == reflect.Bool && v.Bool():
		return append(b, 0xc3), nil
	case kind == reflect.Bool:
		return append(b, 0xc2), nil
	case v.CanInt():
		return appendInt(b, v.Int()), nil
	case v.CanUint():
		return appendUint(b, v.Uint()), nil
	case kind == reflect.Float32:
		return be.AppendUint32(append(b, 0xca), math.Float32bits(float32(v.Float()))), nil
	case kind == reflect.Float64:
		return be.AppendUint64(append(b, 0xcb), math.Float64bits(v.Float())), nil
	case kind == reflect.String:
		return appendString(b, v.String()), nil
	case (kind == reflect.Slice || kind == reflect.Map) && v.IsNil():
		return append(b, 0xc0), nil
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return append(appendSize(b, v.Len(), 0xc4), v.Bytes()...), nil
	case kind == reflect.Slice || kind == reflect.Array:
		return appendList(b, v, depth)
	case kind == reflect.Map:
		return appendMap(b, v, depth)
	case kind == reflect.Struct:
		return appendStruct(b, v, depth)
	}
	return nil, fmt.Errorf("msgpack: cannot encode a value of type %s", v.Type())
}

func appendList(b []byte, v reflect.Value, depth int) (_ []byte, err error) {
	b = appendCount(b, v.Len(), 0x90, 0xdc)
	for i := range v.Len() {
		if b, err = appendValue(b, v.Index(i), depth+1); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func appendMap(b []byte, v reflect.Value, depth int) (_ []byte, err error) {
	keys := v.MapKeys()
	if v.Type().Key().Kind() == reflect.String {
		slices.SortFunc(keys, func(a, b reflect.Value) int {
			return strings.Compare(a.String(), b.String())
		})
	}
	b = appendCount(b, len(keys), 0x80, 0xde)
	for _, key := range keys {
		if b, err = appendValue(b, key, depth+1); err != nil {
			return nil, err
		}
		if b, err = appendValue(b, v.MapIndex(key), depth+1); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func appendStruct(b []byte, v reflect.Value, depth int) (_ []byte, err error) {
	var names []string
	var values []reflect.Value
	for _, f := range fieldsOf(v.Type()) {
		// The lookup fails for a field of an embedded pointer that is nil.
		value, err := v.FieldByIndexErr(f.index)
		if err == nil && (!f.omitEmpty || !isEmpty(value)) {
			names, values = append(names, f.name), append(values, value)
		}
	}
	b = appendCount(b, len(names), 0x80, 0xde)
	for i, name := range names {
		if b, err = appendValue(appendString(b, name), values[i], depth+1); err != nil {
			return nil, err
		}
	}
	return b, nil
}

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Map, reflect.Slice, reflect.Array:
		return v.Len() == 0
	case reflect.Struct:
		return false
	}
	return v.IsZero()
}

func appendInt(b []byte, n int64) []byte {
	switch {
	case n >= 0:
		return appendUint(b, uint64(n))
	case n >= -32:
		return append(b, byte(n))
	case n >= math.MinInt8:
		return append(b, 0xd0, byte(n))
	case n >= math.MinInt16:
		return be.AppendUint16(append(b, 0xd1), uint16(n))
	case n >= math.MinInt32:
		return be.AppendUint32(append(b, 0xd2), uint32(n))
	}
	return be.AppendUint64(append(b, 0xd3), uint64(n))
}

func appendUint(b []byte, n uint64) []byte {
	switch {
	case n <= math.MaxInt8:
		return append(b, byte(n))
	case n <= math.MaxUint8:
		return append(b, 0xcc, byte(n))
	case n <= math.MaxUint16:
		return be.AppendUint16(append(b, 0xcd), uint16(n))
	case n <= math.MaxUint32:
		return be.AppendUint32(append(b, 0xce), uint32(n))
	}
	return be.AppendUint64(append(b, 0xcf), n)
}

func appendString(b []byte, s string) []byte {
	if len(s) < 32 {
		return append(append(b, 0xa0|byte(len(s))), s...)
	}
	return append(appendSize(b, len(s), 0xd9), s...)
}

// appendSize writes the header of a string or of bytes. first is the code of the 8-bit form.
func appendSize(b []byte, n int, first byte) []byte {
	switch {
	case n <= math.MaxUint8:
		return append(b, first, byte(n))
	case n <= math.MaxUint16:
		return be.AppendUint16(append(b, first+1), uint16(n))
	}
	return be.AppendUint32(append(b, first+2), uint32(n))
}

// appendCount writes the header of an array or a map, given the codes of its two shortest forms.
func appendCount(b []byte, n int, fixed, short byte) []byte {
	switch {
	case n < 16:
		return append(b, fixed|byte(n))
	case n <= math.MaxUint16:
		return be.AppendUint16(append(b, short), uint16(n))
	}
	return be.AppendUint32(append(b, short+1), uint32(n))
}

func appendTime(b []byte, t time.Time) []byte {
	seconds, nanos := uint64(t.Unix()), uint64(t.Nanosecond())
	switch {
	case seconds>>34 != 0:
		return be.AppendUint64(be.AppendUint32(append(b, 0xc7, 12, 0xff), uint32(nanos)), seconds)
	case nanos == 0 && seconds>>32 == 0:
		return be.AppendUint32(append(b, 0xd6, 0xff), uint32(seconds))
	}
	return be.AppendUint64(append(b, 0xd7, 0xff), nanos<<34|seconds)
}
