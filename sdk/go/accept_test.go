package courant

import (
	"context"
	"net/netip"
	"testing"
)

func TestListenAcceptsOnlyTheAddressesOfTheBroker(t *testing.T) {
	network := AcceptFrom(netip.MustParsePrefix("10.1.0.0/16"))
	s, err := newSettings("courant://192.0.2.1,192.0.2.2", []Option{network})
	if err != nil {
		t.Fatal(err)
	}
	for peer, expected := range map[string]string{
		"192.0.2.2": "192.0.2.2:7530", "10.1.2.3": "192.0.2.1:7530",
		"192.0.2.3": "", "10.2.0.1": "", "127.0.0.1": "",
	} {
		if got := s.addressOf(context.Background(), netip.MustParseAddr(peer)); got != expected {
			t.Errorf("%s belongs to %q", peer, got)
		}
	}
}
