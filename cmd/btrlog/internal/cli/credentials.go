package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

const envCredentials = "BTRLOG_CREDENTIALS"

// login holds the flags that identify the user to the nodes.
type login struct {
	credentials btrlog.Credentials
	files       *auth.Files // set by load; nil without credentials
}

func (l *login) flags(f *pflag.FlagSet) {
	f.StringVar(&l.credentials.Dir, "credentials", "", "`directory` with ca.crt and either a certificate or a token; "+
		"see 'btrlog cert --help' (environment: "+envCredentials+")")
	f.StringVar(&l.credentials.TokenFile, "token-file", "",
		"`file` with a token to use instead of the certificate or token in --credentials")
}

// load reads the credentials, unless it has already done so.
func (l *login) load() (err error) {
	switch dir := l.credentials.Dir; {
	case l.files != nil:
	case dir == "" && l.credentials.TokenFile != "":
		return usagef("--token-file also needs --credentials, a directory with the cluster's %s", auth.CAFile)
	case dir == "":
	case exists(dir, caKeyFile) && !exists(dir, auth.CertFile) && l.credentials.TokenFile == "":
		return usagef("%s is a CA directory; the administrator's credentials are in %s",
			dir, (&authority{dir}).path(adminDir))
	default:
		if l.files, err = auth.OpenFiles(dir, l.credentials.TokenFile); err != nil {
			return &usageError{err}
		}
	}
	return nil
}

// arguments returns the flags that select the same credentials from any working directory.
func (l *login) arguments() (args []string) {
	if dir := l.credentials.Dir; dir != "" {
		args = append(args, "--credentials="+absolute(dir))
	}
	if file := l.credentials.TokenFile; file != "" {
		args = append(args, "--token-file="+absolute(file))
	}
	return args
}

// paths returns the files that a client reads.
func (l *login) paths() (paths []string) {
	if dir := l.credentials.Dir; dir != "" {
		for _, name := range []string{auth.CAFile, auth.CertFile, auth.KeyFile} {
			paths = append(paths, absolute(filepath.Join(dir, name)))
		}
		paths = append(paths, absolute(cmp.Or(l.credentials.TokenFile, filepath.Join(dir, auth.TokenFile))))
	}
	return slices.DeleteFunc(paths, func(p string) bool { return !exists(p) })
}

// warnings describes the user's own credentials that expire soon. Call load first.
func (l *login) warnings() (lines []string) {
	if l.files != nil {
		for _, e := range l.files.Current().Expiries() {
			if e.Soon(time.Now()) {
				lines = append(lines, fmt.Sprintf("your %s is valid only until %s (%s); replace it",
					orElse(e.What == roleCA, "CA", e.What), stamp(e.Until), fromNow(e.Until)))
			}
		}
	}
	return lines
}

// lacks reports whether the user's credential shows that it does not allow op. A command can then
// leave out an optional request, whose refusal would end up in the nodes' audit logs.
func (l *login) lacks(op auth.Ops) bool {
	if l.files == nil {
		return false
	}
	switch m := l.files.Current(); {
	case m.Token != "":
		t, err := auth.ParseToken(m.Token)
		return err == nil && t.Claims.Grant != nil && !t.Claims.Grant.Has(op)
	case m.Certificate != nil && m.Certificate.Leaf != nil:
		id, err := auth.IdentityOf(m.Certificate.Leaf)
		return err == nil && !id.Has(op)
	}
	return false
}

// get sends one request to a node, over TLS if there are credentials. Call load first. Any status
// but 200 is an error, and a refusal is a *deniedError. The caller closes the body.
func (l *login) get(ctx context.Context, address, path string) (*http.Response, error) {
	return l.request(ctx, http.MethodGet, address, path, nil)
}

// request is like get for any method.
func (l *login) request(ctx context.Context, method, address, path string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+address+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// Commands send few requests to each node.
	base := &http.Transport{DialContext: new(httpstore.Dialer).DialContext, DisableKeepAlives: true}
	var transport http.RoundTripper = base
	if l.files != nil {
		transport = auth.NewTransport(l.files, base)
	}
	resp, err := transport.RoundTrip(req) // unlike http.Client, it sends no token to a redirect's target
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return nil, &deniedError{address, httpstore.RefusalOf(resp)}
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
	return nil, &replyError{address, resp.StatusCode, printable(strings.TrimSpace(string(text)))}
}

// replyError is a node's reply that is neither a success nor a refusal of the user.
type replyError struct {
	address string
	status  int
	text    string
}

func (e *replyError) Error() string {
	return fmt.Sprintf("%s answers %d %s: %s", e.address, e.status, http.StatusText(e.status), e.text)
}

// deniedError is a node's refusal of a request that get sent.
type deniedError struct {
	address string
	reason  error
}

func (e *deniedError) Error() string      { return e.address + " refused: " + printable(e.reason.Error()) }
func (*deniedError) Is(target error) bool { return target == btrlog.ErrDenied }

// adviceOnAccess suggests what to do if the nodes refuse the user, or the user refuses the nodes.
func adviceOnAccess(cmd *cobra.Command, err error) string {
	dir := cmd.Flag("credentials")
	var refusal *auth.Refusal
	switch {
	case dir == nil, errors.Is(err, auth.ErrNoTLS): // that error has its own advice
		return ""
	case errors.As(err, &refusal) && refusal.Reason == auth.Untrusted:
		return "check that " + fileIn(dir.Value.String(), auth.CAFile) + " is this cluster's current CA bundle"
	case !errors.Is(err, btrlog.ErrDenied):
		return ""
	case dir.Value.String() == "":
		return "'btrlog cert --help' explains --credentials and " + envCredentials
	case strings.Contains(err.Error(), " revoked"), strings.Contains(err.Error(), " is disabled"),
		strings.Contains(err.Error(), "has reached its limit"):
		return "" // the credential itself does not show these
	}
	show := "cert show " + shellWord(dir.Value.String())
	if f := cmd.Flag("token-file"); f != nil && f.Value.String() != "" {
		show = "token inspect " + shellWord(f.Value.String())
	} else if exists(dir.Value.String(), auth.TokenFile) {
		show = "token inspect " + shellWord(dir.Value.String())
	}
	return "'btrlog " + show + "' shows your rights and their expiry"
}

// usesStore reports whether a command reaches the object store directly, not through the nodes.
func usesStore(cmd *cobra.Command) bool {
	return sourceOf(cmd, "store").rank > sourceOf(cmd, "nodes").rank
}

// secretText matches a token or a private key.
var secretText = regexp.MustCompile(
	`eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]*|-----BEGIN [A-Z ]*PRIVATE KEY-----[\w\s+/=;\\]*`)

// withoutSecrets hides a token or key that the user gave in place of a file name. Error messages
// end up in logs and tickets.
func withoutSecrets(s string) string { return secretText.ReplaceAllString(s, "[secret]") }

// checkNoSecrets rejects a token or a private key in an argument or a setting.
func checkNoSecrets(cmd *cobra.Command, args []string) (err error) {
	check := func(where, value string) {
		if secretText.MatchString(value) {
			err = usagef("%s is a token or a key, which other users may be able to see there; "+
				"put it in a file, and give the file's name", where)
		}
	}
	for _, a := range args {
		check("an argument", a)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { check("the value of --"+f.Name, f.Value.String()) })
	return err
}
