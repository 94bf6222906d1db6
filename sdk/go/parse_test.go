package courant

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestEnvelopesMatchTheSharedVectors(t *testing.T) {
	var vectors []struct{ Name, JSON, Msgpack, Binary string }
	data, err := os.ReadFile("../../crates/wire/tests/envelopes.json")
	if err = errors.Join(err, json.Unmarshal(data, &vectors)); err != nil {
		t.Fatal(err)
	}
	for _, v := range vectors {
		forms := map[Format][]byte{FormatJSON: []byte(v.JSON)}
		forms[FormatMessagePack], _ = hex.DecodeString(v.Msgpack)
		forms[FormatBinary], _ = hex.DecodeString(v.Binary)
		for from, data := range forms {
			e, err := DecodeEnvelope(from, data)
			if err != nil {
				t.Fatal(v.Name, err)
			}
			for to, want := range forms {
				if got, err := e.Encode(to); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%s, format %d to %d: got %q, %v", v.Name, from, to, got, err)
				}
			}
			if _, err := DecodeEnvelope(from, append(data, '0')); !errors.Is(err, ErrDecode) {
				t.Errorf("%s, format %d with a trailing byte: got %v", v.Name, from, err)
			}
		}
	}
}

func TestMessageIDsUseBase32(t *testing.T) {
	for want, id := range map[string]MessageID{
		"0": {}, "4000001": {0, 1<<32 + 1}, "g000000000000": {1, 0},
		"zzzzzzzzzzzzzzzz": {math.MaxUint16, math.MaxUint64},
	} {
		if id.String() != want {
			t.Errorf("got %s, want %s", id, want)
		}
	}
}

func TestURLs(t *testing.T) {
	got, err := parseURL("courants://a:p%40ss@one,[::1]:9,[::2]/my%20shop")
	addresses := []string{"one:7530", "[::1]:9", "[::2]:7530"}
	if err != nil || !reflect.DeepEqual(got, endpoint{addresses, true, "a", "p@ss", "my shop"}) {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, end := range []string{"", "/x@host", "@", "@a,", "@a:0", "@a b", "%@a", "#x@a"} {
		_, err := parseURL("courant://user:hunter2" + end)
		if !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v", end, err)
		}
	}
}

func TestAPolestarConsumerIsRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "consumer.json")
	err := os.WriteFile(path, []byte(`{
		// A comment
		"name": "a//b,}", "hub_address": "${NOT_SET_ANYWHERE:-::1}", "hubPort": "80",
		"topics": ["x.*", "$${y}",], "dialTimeout": 1500, "QueueSize": 5, /* more */
		"queue_full_behaviour": "DropOldest",
	}`), 0o600)
	c, loadErr := LoadConfig(path)
	if err = errors.Join(err, loadErr); err != nil {
		t.Fatal(err)
	}
	s, err := newSettings(c.URL, c.Options)
	if err != nil {
		t.Fatal(err)
	}
	var p publisherSettings
	for _, option := range c.PublisherOptions {
		option(&p)
	}
	got := []any{c.URL, c.Name, c.Topics, s.dialTimeout, p.queueSize, p.whenFull}
	want := []any{
		"courant://[::1]:80", "a//b,}", []string{"x.*", "${y}"}, 1500 * time.Millisecond, 5, DropOld,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v", got)
	}
}

func TestTypedJSONAcceptsTheFormsOfOtherLanguages(t *testing.T) {
	type line struct {
		Tags map[string]int
		At   *time.Time `json:"created_at"`
	}
	type order struct {
		line
		Lines map[string][]line
		Note  string
		Any   any
		ID    uint64
	}
	var got order
	err := unmarshalJSON([]byte(`{"tags": [ ], "note": "2026-01-02T03:04:05", "any": [],
		"id": 18446744073709551615, "lines": {"a": [{"created_at": "2026-01-02T03:04:05.5"}]}}`), &got)
	at := time.Date(2026, 1, 2, 3, 4, 5, 5e8, time.UTC)
	want := order{
		line{Tags: map[string]int{}}, map[string][]line{"a": {{At: &at}}},
		"2026-01-02T03:04:05", []any{}, 1<<64 - 1,
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for _, payload := range []string{`[]`, `{"tags": [1]}`, `{"created_at": "today"}`, `{"tags": [`} {
		if unmarshalJSON([]byte(payload), new(order)) == nil {
			t.Errorf("%s was accepted", payload)
		}
	}
}
