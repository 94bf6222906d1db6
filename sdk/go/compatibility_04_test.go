package courant_test

import (
	"go/importer"
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"
)

// Each line of the file is a name or signature that 0.4.0 added.
func TestTheAPIOf04IsUnchanged(t *testing.T) {
	t.Parallel()
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", exportData)
	var current []string
	for _, path := range []string{"", "/couranttest", "/msgpack"} {
		pkg, err := compiled.Import("example.com/courant" + path)
		check(t, err)
		for _, name := range pkg.Scope().Names() {
			current = append(current, describe(pkg.Scope().Lookup(name))...)
		}
	}
	released, err := os.ReadFile("testdata/released-api-0.4.txt")
	check(t, err)
	for _, line := range strings.Split(strings.TrimSpace(string(released)), "\n") {
		if !slices.Contains(current, line) {
			t.Errorf("removed or changed: %s", line)
		}
	}
}
