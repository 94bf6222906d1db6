package courant

import (
	"errors"
	"testing"
	"time"
)

func TestAValueWhoseContentWouldBeLostIsNotEncoded(t *testing.T) {
	type report struct {
		Err     error
		Ignored error `json:"-"`
		At      time.Time
		Empty   struct{}
	}
	failure := errors.New("no stock")
	lossy := []any{
		failure, report{Err: failure}, map[string]any{"a": []error{failure}}, &struct{ id int }{7},
	}
	for _, contentType := range []string{ContentTypeJSON, ContentTypeMessagePack} {
		for _, value := range lossy {
			if payload, _, err := defaultCodecs().encode(value, contentType); err == nil {
				t.Errorf("%T became %q", value, payload)
			}
		}
		for _, value := range []any{struct{}{}, report{Ignored: failure}} {
			if _, _, err := defaultCodecs().encode(value, contentType); err != nil {
				t.Error(err)
			}
		}
	}
}
