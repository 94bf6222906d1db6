package courant_test

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Each line of the file is a name or signature that has been released. COURANT_WRITE=1 adds the
// new ones at a release.
func TestTheReleasedAPIIsUnchanged(t *testing.T) {
	t.Parallel()
	const file = "testdata/released-api.txt"
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", exportData)
	var current []string
	for _, path := range []string{"", "/couranttest", "/msgpack"} {
		pkg, err := compiled.Import("example.com/courant" + path)
		check(t, err)
		for _, name := range pkg.Scope().Names() {
			if object := pkg.Scope().Lookup(name); object.Exported() {
				current = append(current, describe(object)...)
			}
		}
	}
	released, err := os.ReadFile(file)
	check(t, err)
	for _, line := range strings.Split(string(released), "\n") {
		if line != "" && !slices.Contains(current, line) {
			t.Errorf("removed or changed: %s", line)
		}
	}
	if os.Getenv("COURANT_WRITE") != "" && !t.Failed() {
		check(t, os.WriteFile(file, []byte(strings.Join(current, "\n")+"\n"), 0o644))
	}
}

func exportData(path string) (io.ReadCloser, error) {
	file, err := exec.Command("go", "list", "-export", "-f", "{{.Export}}", path).Output()
	if err != nil {
		return nil, err
	}
	return os.Open(strings.TrimSpace(string(file)))
}

func describe(object types.Object) []string {
	short := (*types.Package).Name
	lines := []string{types.ObjectString(object, short)}
	switch object := object.(type) {
	case *types.Const:
		lines[0] += " = " + object.Val().ExactString()
	case *types.TypeName:
		name := types.TypeString(object.Type(), short)
		if fields, ok := object.Type().Underlying().(*types.Struct); ok {
			lines = describeStruct(name, fields)
		}
		methods := types.NewMethodSet(types.NewPointer(object.Type()))
		for i := range methods.Len() {
			if method := methods.At(i).Obj(); method.Exported() {
				lines = append(lines, name+": "+types.ObjectString(method, short))
			}
		}
	}
	return lines
}

func describeStruct(name string, fields *types.Struct) []string {
	lines := []string{"type " + name + " struct"}
	var names []string
	for i := range fields.NumFields() {
		if field := fields.Field(i); field.Exported() {
			names = append(names, field.Name())
			line := fmt.Sprintf("%s: %s %s", name, types.ObjectString(field, (*types.Package).Name),
				fields.Tag(i))
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	// A literal without keys depends on the number and the order of the fields.
	if len(names) == fields.NumFields() {
		lines = append(lines, fmt.Sprintf("%s: literal {%s}", name, strings.Join(names, ", ")))
		if types.Comparable(fields) {
			lines = append(lines, name+": comparable")
		}
	}
	return lines
}
