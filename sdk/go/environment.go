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

// variable returns an environment variable that COURANT_URL turns off.
func variable(name string) string {
	if os.Getenv("COURANT_URL") != "" {
		return ""
	}
	return os.Getenv(name)
}

// applyEnvironment sets the login, namespace and TLS settings that the options have not specified.
// As in the courant command, the variables override COURANT_ADDR's URL. They add only a missing
// password to COURANT_URL, and a CA if TLS is already on.
func (s *settings) applyEnvironment(e endpoint) {
	hasURL := os.Getenv("COURANT_URL") != ""
	login := endpoint{user: variable("COURANT_USER"), password: os.Getenv("COURANT_PASSWORD")}
	token, namespace := variable("COURANT_TOKEN"), variable("COURANT_NAMESPACE")
	if decoded, err := url.PathUnescape(namespace); err == nil {
		namespace = decoded
	}
	if hasURL {
		login.password = cmp.Or(e.password, login.password)
	}
	s.addresses, s.namespace = e.addresses, cmp.Or(s.namespace, namespace, e.namespace)
	// A client certificate is a login too, which the variables must not replace.
	hasCertificate := s.certFile != "" ||
		s.tls != nil && (len(s.tls.Certificates) > 0 || s.tls.GetClientCertificate != nil)
	if hasCertificate && s.user == "" && e.user == "" {
		login, token = endpoint{}, ""
	}
	if s.tokenSource != nil {
		login, token, e.user = endpoint{}, "", ""
	}
	if s.token == "" && s.user == "" {
		s.token = token
	}
	if s.token == "" && cmp.Or(s.user, login.user, e.user) != "" {
		// The password in a URL belongs to the user in that URL.
		if s.user = cmp.Or(s.user, login.user, e.user); s.user != e.user {
			e.password, login.password = "", os.Getenv("COURANT_PASSWORD")
		}
		s.password = cmp.Or(s.password, login.password, e.password)
	}
	s.secure = s.secure || e.secure
	if (s.secure || !hasURL) && (s.tls == nil || s.tls.RootCAs == nil) {
		s.caFile = cmp.Or(s.caFile, os.Getenv("COURANT_CA"))
	}
	off := []string{"", "0", "f", "false", "n", "no", "off"}
	s.secure = s.secure || s.caFile != "" ||
		!slices.Contains(off, strings.ToLower(variable("COURANT_TLS")))
}
