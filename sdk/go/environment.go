package courant

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
)

// environmentEndpoint returns the broker of COURANT_URL, or else of COURANT_ADDR.
func environmentEndpoint() (endpoint, error) {
	name, text := "COURANT_URL", os.Getenv("COURANT_URL")
	if text == "" {
		name, text = "COURANT_ADDR", strings.TrimSpace(cmp.Or(os.Getenv("COURANT_ADDR"), "127.0.0.1"))
		if !strings.Contains(text, "://") {
			text = "courant://" + strings.ReplaceAll(text, " ", "")
		}
	}
	e, err := parseURL(text)
	if err != nil {
		return e, fmt.Errorf("%s: %w", name, err)
	}
	return e, nil
}

// applyEnvironment sets the login, namespace and TLS settings that neither the options nor
// COURANT_URL have specified. As in the courant command, the variables override COURANT_ADDR's URL.
func (s *settings) applyEnvironment(e endpoint) {
	login := endpoint{user: os.Getenv("COURANT_USER"), password: os.Getenv("COURANT_PASSWORD")}
	token, namespace := os.Getenv("COURANT_TOKEN"), os.Getenv("COURANT_NAMESPACE")
	if decoded, err := url.PathUnescape(namespace); err == nil {
		namespace = decoded
	}
	if os.Getenv("COURANT_URL") != "" {
		namespace = cmp.Or(e.namespace, namespace)
		if e.user != "" {
			login.user, login.password, token = e.user, cmp.Or(e.password, login.password), ""
		}
	}
	s.addresses, s.namespace = e.addresses, cmp.Or(s.namespace, namespace, e.namespace)
	// A client certificate is a login too, which the variables must not replace.
	hasCertificate := s.certFile != "" ||
		s.tls != nil && (len(s.tls.Certificates) > 0 || s.tls.GetClientCertificate != nil)
	if hasCertificate && s.user == "" && e.user == "" {
		login, token = endpoint{}, ""
	}
	if s.token == "" && s.user == "" {
		s.token = token
	}
	if s.token == "" {
		// The password in a URL belongs to the user in that URL.
		if s.user = cmp.Or(s.user, login.user, e.user); s.user != e.user {
			e.password, login.password = "", os.Getenv("COURANT_PASSWORD")
		}
		s.password = cmp.Or(s.password, login.password, e.password)
	}
	if s.tls == nil || s.tls.RootCAs == nil {
		s.caFile = cmp.Or(s.caFile, os.Getenv("COURANT_CA"))
	}
	off := []string{"", "0", "f", "false", "n", "no", "off"}
	s.secure = s.secure || e.secure || s.caFile != "" ||
		!slices.Contains(off, strings.ToLower(os.Getenv("COURANT_TLS")))
}
