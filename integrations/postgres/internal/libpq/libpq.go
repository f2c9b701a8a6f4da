// Package libpq reads a connection string as libpq does, where the driver differs.
package libpq

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// The driver sends every keyword that it does not know to the server, as a setting.
var (
	// harmless lists the keywords that change nothing here. Every wait has a deadline of its own,
	// and the caller chooses among the hosts by their roles.
	harmless = []string{"keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout",
		"sslcompression", "fallback_application_name", "load_balance_hosts", "gsslib", "gssdelegation"}
	// unsupported lists the keywords that must not be ignored, because they tighten security.
	unsupported = []string{"sslcrl", "sslcrldir", "requirepeer", "requiressl", "sslkeylogfile", "scram_client_key",
		"scram_server_key", "oauth_issuer", "oauth_client_id", "oauth_client_secret", "oauth_scope"}
)

// Hosts returns a configuration for each host of a connection string. The database defaults to
// "postgres".
func Hosts(dsn string) (hosts []*pgconn.Config, err error) {
	all, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	addresses := cmp.Or(all.RuntimeParams["hostaddr"], os.Getenv("PGHOSTADDR"))
	if named := keyword(dsn, "host") != "" || os.Getenv("PGHOST") != ""; addresses != "" && !named &&
		(strings.HasPrefix(all.Host, "/") || all.Host == "localhost") {
		if all, err = pgconn.ParseConfig(with(dsn, "host", addresses)); err != nil {
			return nil, err
		}
	}
	all.Database = cmp.Or(all.Database, "postgres")
	versions, err := takeKeywords(all.RuntimeParams)
	if err != nil {
		return nil, err
	}
	for _, a := range attempts(all) {
		if slices.ContainsFunc(hosts, func(c *pgconn.Config) bool { return c.Host == a.Host && c.Port == a.Port }) {
			continue
		}
		// A host has two attempts if TLS is optional.
		c := all.Copy()
		own := slices.DeleteFunc(attempts(c), func(b *pgconn.FallbackConfig) bool {
			return b.Host != a.Host || b.Port != a.Port
		})
		for _, attempt := range own {
			adjustTLS(attempt.TLSConfig, a.Host, versions)
		}
		c.Host, c.Port, c.TLSConfig, c.Fallbacks = a.Host, a.Port, own[0].TLSConfig, own[1:]
		c.Password = password(dsn, c)
		hosts = append(hosts, c)
	}
	return hosts, useAddresses(hosts, addresses)
}

func attempts(c *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

// takeKeywords removes libpq's keywords from the settings, and returns the lowest and the highest
// version of TLS. Zero means the default.
func takeKeywords(settings map[string]string) (versions [2]uint16, err error) {
	take := func(name string) string {
		defer delete(settings, name)
		return settings[name]
	}
	for _, name := range append([]string{"hostaddr"}, harmless...) {
		take(name)
	}
	if settings["client_encoding"] == "auto" {
		take("client_encoding")
	}
	for _, name := range unsupported {
		if take(name) != "" {
			return versions, fmt.Errorf("btrlog does not support the keyword %s; remove it from the DSN", name)
		}
	}
	if mode := take("gssencmode"); !slices.Contains([]string{"", "disable", "prefer"}, mode) {
		return versions, fmt.Errorf("btrlog does not support gssencmode=%s; use sslmode=verify-full instead", mode)
	}
	known := map[string]uint16{"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11,
		"tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}
	for i, name := range []string{"ssl_min_protocol_version", "ssl_max_protocol_version"} {
		value := cmp.Or(take(name), os.Getenv("PG"+strings.ToUpper(strings.ReplaceAll(name, "_", ""))))
		ok := false
		if versions[i], ok = known[strings.ToLower(value)]; !ok {
			return versions, fmt.Errorf("%s is %q, but must be a version such as TLSv1.2", name, value)
		}
	}
	return versions, nil
}

// useAddresses applies hostaddr. The hosts' names still select certificates and passwords.
func useAddresses(hosts []*pgconn.Config, list string) error {
	addresses := strings.Split(list, ",")
	if list == "" {
		return nil
	} else if len(addresses) != len(hosts) {
		return fmt.Errorf("hostaddr has %d addresses, but the DSN has %d different hosts", len(addresses), len(hosts))
	}
	for i, address := range addresses {
		if address != "" {
			hosts[i].LookupFunc = func(context.Context, string) ([]string, error) { return []string{address}, nil }
		}
	}
	return nil
}

func isURL(dsn string) bool {
	return strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
}

// with returns a connection string in which a keyword has the given value.
func with(dsn, name, value string) string {
	switch {
	case isURL(dsn) && strings.Contains(dsn, "?"):
		return dsn + "&" + name + "=" + url.PathEscape(value)
	case isURL(dsn):
		return dsn + "?" + name + "=" + url.PathEscape(value)
	case strings.HasSuffix(strings.TrimSpace(dsn), "="): // An empty value would swallow the next word.
		dsn += "''"
	}
	return dsn + " " + name + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
