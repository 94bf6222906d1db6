package msgpack

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// field is a struct field under its encoded name.
type field struct {
	name      string
	index     []int
	omitEmpty bool
}

var fieldCache sync.Map // reflect.Type to []field

// fieldsOf lists the encoded fields of a struct type, including those of embedded structs.
func fieldsOf(t reflect.Type) []field {
	if cached, ok := fieldCache.Load(t); ok {
		return cached.([]field)
	}
	var fields []field
	var opaque [][]int // Fields whose own fields are not promoted.
	for _, f := range reflect.VisibleFields(t) {
		encloses := func(outer []int) bool {
			return len(outer) < len(f.Index) && slices.Equal(outer, f.Index[:len(outer)])
		}
		tag := cmp.Or(f.Tag.Get("msgpack"), f.Tag.Get("json"))
		name, options, _ := strings.Cut(tag, ",")
		if slices.ContainsFunc(opaque, encloses) || f.Anonymous && name == "" && isStruct(f.Type) {
			continue
		}
		opaque = append(opaque, f.Index)
		if f.IsExported() && tag != "-" {
			omitEmpty := slices.Contains(strings.Split(options, ","), "omitempty")
			fields = append(fields, field{cmp.Or(name, f.Name), f.Index, omitEmpty})
		}
	}
	fieldCache.Store(t, fields)
	return fields
}

func isStruct(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.Kind() == reflect.Struct && t != timeType
}

// findField prefers an exact match to one that ignores case.
func findField(fields []field, name string) (field, bool) {
	i := slices.IndexFunc(fields, func(f field) bool { return f.name == name })
	if i < 0 {
		i = slices.IndexFunc(fields, func(f field) bool { return strings.EqualFold(f.name, name) })
	}
	if i < 0 {
		return field{}, false
	}
	return fields[i], true
}
