package msgpack

import (
	"encoding/hex"
	"math"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestValuesUseTheShortestForms(t *testing.T) {
	for want, value := range map[string]any{
		"7f": int64(127), "cc80": int64(128), "cd0100": int64(256), "ce00010000": int64(65536),
		"e0": int64(-32), "d0df": int64(-33), "d1ff7f": int64(-129), "d2ffff7fff": int64(-32769),
		"d38000000000000000": int64(math.MinInt64), "cfffffffffffffffff": uint64(math.MaxUint64),
		"cb3fe0000000000000": 0.5, "a2c3a9": "é", "c40161": []byte("a"),
		"92c0c3": []any{nil, true}, "81a161c2": map[string]any{"a": false},
		"810102":                          map[any]any{int64(1): int64(2)},
		"d920" + strings.Repeat("61", 32): strings.Repeat("a", 32),
		"d6ff00000001":                    time.Unix(1, 0).UTC(),
		"d7ffd693a40000000001":            time.Unix(1, 9e8).UTC(),
		"c70cff00000000ffffffffffffffff":  time.Unix(-1, 0).UTC(),
	} {
		data, err := Marshal(value)
		if err != nil || hex.EncodeToString(data) != want {
			t.Errorf("%v: got %x, %v", value, data, err)
		}
		var decoded any
		if err := Unmarshal(data, &decoded); err != nil || !reflect.DeepEqual(decoded, value) {
			t.Errorf("%s: got %#v, %v", want, decoded, err)
		}
	}
}

type base struct{ ID uint8 }

type order struct {
	base
	Name   string `json:"name"`
	Note   string `json:"note,omitempty"`
	Secret string `json:"-"`
	Host   netip.Addr
	Next   *order `msgpack:"next" json:"other"`
	Prices map[string]float32
}

func TestStructsFollowTheirTags(t *testing.T) {
	sent := order{
		base: base{7}, Name: "tea", Host: netip.IPv6Loopback(),
		Next: &order{Note: "n"}, Prices: map[string]float32{"a": 1.5},
	}
	withSecret := sent
	withSecret.Secret = "hidden"
	data, err := Marshal(withSecret)
	var received order
	var generic map[string]any
	if err != nil || Unmarshal(data, &received) != nil || !reflect.DeepEqual(sent, received) {
		t.Fatalf("got %+v, %v", received, err)
	}
	if Unmarshal(data, &generic) != nil || len(generic) != 5 || generic["Host"] != "::1" {
		t.Fatalf("got %v", generic)
	}
}

func TestInvalidDataIsAnError(t *testing.T) {
	deep := strings.Repeat("91", 1000) + "00"
	for _, text := range []string{"", "c1", "0101", "ddffffffff", "dbffffffff", "819000", deep} {
		data, _ := hex.DecodeString(text)
		if Unmarshal(data, new(any)) == nil {
			t.Errorf("%.20s was accepted", text)
		}
	}
	if Unmarshal([]byte("\x81\xa2ID\xcd\x01\x00"), new(order)) == nil {
		t.Error("256 was stored in a uint8")
	}
	cycle := &order{}
	cycle.Next = cycle
	if _, err := Marshal(cycle); err == nil {
		t.Error("a cycle was encoded")
	}
}

func FuzzUnmarshal(f *testing.F) {
	f.Add([]byte("\x83\xa2ID\x01\xa4next\x80\xa6Prices\x81\xa1a\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		_ = Unmarshal(data, new(any))
		_ = Unmarshal(data, new(order))
	})
}

func TestTheFormsOfOtherLanguagesAreAccepted(t *testing.T) {
	var got struct {
		Tags map[string]int
		At   time.Time
	}
	data, _ := Marshal(map[string]any{"tags": []any{}, "at": "2026-01-02T03:04:05.5"})
	err := Unmarshal(data, &got)
	if err != nil || got.Tags == nil || !got.At.Equal(time.Date(2026, 1, 2, 3, 4, 5, 5e8, time.UTC)) {
		t.Errorf("got %+v, %v", got, err)
	}
}
