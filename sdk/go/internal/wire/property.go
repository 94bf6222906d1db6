package wire

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"
	"unicode/utf8"
)

// The tags of the properties.
const (
	TagContentType = 1 + iota
	TagContentEncoding
	TagHeader
	TagCorrelationID
	TagReplyTo
	TagTimestamp
	TagAppID
	TagUserID
	TagTTL
	TagPriority
	TagOrderingKey
	TagDelay
	TagDeliverAt
	TagDedupKey
)

// The types of header values.
const (
	typeNull = iota
	typeBool
	typeInt
	typeFloat
	typeText
	typeBytes
	typeTime
)

// AppendProperty appends a property.
func AppendProperty(b []byte, tag byte, value string) []byte {
	return AppendBytes32(append(b, tag), value)
}

// AppendNumber appends a property whose value is a u64.
func AppendNumber(b []byte, tag byte, value uint64) []byte {
	return be.AppendUint64(append(b, tag, 0, 0, 0, 8), value)
}

// Number decodes the value of a numeric property.
func Number(value []byte) uint64 {
	r := reader{rest: value}
	return r.uint(uint64(len(value)))
}

// AppendHeader appends a header property.
func AppendHeader(b []byte, name string, value any) ([]byte, error) {
	if name == "" || len(name) > math.MaxUint16 || !utf8.ValidString(name) {
		return nil, errors.New("a header name must be 1 to 65,535 bytes of UTF-8")
	}
	start := len(b)
	b = append(be.AppendUint16(append(b, TagHeader, 0, 0, 0, 0), uint16(len(name))), name...)
	v := reflect.ValueOf(value)
	raw, isBytes := value.([]byte)
	when, isTime := value.(time.Time)
	switch {
	case value == nil:
		b = append(b, typeNull)
	case v.Kind() == reflect.Bool && v.Bool():
		b = append(b, typeBool, 1)
	case v.Kind() == reflect.Bool:
		b = append(b, typeBool, 0)
	case v.CanInt():
		b = be.AppendUint64(append(b, typeInt), uint64(v.Int()))
	case v.CanUint() && v.Uint() <= math.MaxInt64:
		b = be.AppendUint64(append(b, typeInt), v.Uint())
	case v.CanFloat():
		b = be.AppendUint64(append(b, typeFloat), math.Float64bits(v.Float()))
	case v.Kind() == reflect.String && utf8.ValidString(v.String()):
		b = append(append(b, typeText), v.String()...)
	case isBytes:
		b = append(append(b, typeBytes), raw...)
	case isTime && when.UnixMilli() >= 0:
		b = be.AppendUint64(append(b, typeTime), uint64(when.UnixMilli()))
	default:
		return nil, fmt.Errorf("header %q cannot hold this %T: use nil, a bool, a number, "+
			"a UTF-8 string, []byte or a time since 1970", name, value)
	}
	// A property has the same layout as a frame.
	return End(b, start), nil
}

// ParseProperties calls yield for each property.
func ParseProperties(properties []byte, yield func(tag byte, value []byte)) error {
	for r := (reader{rest: properties}); len(r.rest) > 0; {
		tag, value := r.u8(), r.bytes32()
		if r.err != nil {
			return r.err
		}
		yield(tag, value)
	}
	return nil
}

// ParseHeader decodes the value of a header property. An unknown type is returned as bytes.
func ParseHeader(property []byte) (name string, value any) {
	r := reader{rest: property}
	name = string(r.take(r.uint(2)))
	switch r.u8() {
	case typeNull:
		return name, nil
	case typeBool:
		return name, r.u8() != 0
	case typeInt:
		return name, int64(r.uint(8))
	case typeFloat:
		return name, math.Float64frombits(r.uint(8))
	case typeText:
		return name, string(r.rest)
	case typeTime:
		return name, time.UnixMilli(int64(r.uint(8)))
	}
	return name, r.rest
}
