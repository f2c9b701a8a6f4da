package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// EnvCredentials is the variable that sets --credentials.
const EnvCredentials = "BTRLOG_CREDENTIALS"

// Login holds the flags that identify the user to the nodes.
type Login struct {
	Credentials btrlog.Credentials
	Files       *auth.Files // set by load; nil without credentials
}

// Flags defines the flags that name the credentials.
func (l *Login) Flags(f *pflag.FlagSet) {
	f.StringVar(&l.Credentials.Dir, "credentials", "", "`directory` with ca.crt and either a certificate or a token; "+
		"see 'btrlog cert --help' (environment: "+EnvCredentials+")")
	f.StringVar(&l.Credentials.TokenFile, "token-file", "",
		"`file` with a token to use instead of the certificate or token in --credentials")
}

// Load reads the credentials, unless it has already done so.
func (l *Login) Load() (err error) {
	switch dir := l.Credentials.Dir; {
	case l.Files != nil:
	case dir == "" && l.Credentials.TokenFile != "":
		return Usagef("--token-file also needs --credentials, a directory with the cluster's %s", auth.CAFile)
	case dir == "":
	case Exists(dir, CAKeyFile) && !Exists(dir, auth.CertFile) && l.Credentials.TokenFile == "":
		return Usagef("%s is a CA directory; the administrator's credentials are in %s",
			dir, filepath.Join(dir, AdminDir))
	default:
		if l.Files, err = auth.OpenFiles(dir, l.Credentials.TokenFile); err != nil {
			return &usageError{err}
		}
	}
	return nil
}

// Arguments returns the flags that select the same credentials from any working directory.
func (l *Login) Arguments() (args []string) {
	if dir := l.Credentials.Dir; dir != "" {
		args = append(args, "--credentials="+Absolute(dir))
	}
	if file := l.Credentials.TokenFile; file != "" {
		args = append(args, "--token-file="+Absolute(file))
	}
	return args
}

// Paths returns the files that a client reads.
func (l *Login) Paths() (paths []string) {
	if dir := l.Credentials.Dir; dir != "" {
		for _, name := range []string{auth.CAFile, auth.CertFile, auth.KeyFile} {
			paths = append(paths, Absolute(filepath.Join(dir, name)))
		}
		paths = append(paths, Absolute(cmp.Or(l.Credentials.TokenFile, filepath.Join(dir, auth.TokenFile))))
	}
	return slices.DeleteFunc(paths, func(p string) bool { return !Exists(p) })
}

// Warnings describes the user's own credentials that expire soon. Call load first.
func (l *Login) Warnings() (lines []string) {
	if l.Files != nil {
		for _, e := range l.Files.Current().Expiries() {
			if e.Soon(time.Now()) {
				lines = append(lines, fmt.Sprintf("your %s is valid only until %s (%s); replace it",
					OrElse(e.What == "ca", "CA", e.What), Stamp(e.Until), FromNow(e.Until)))
			}
		}
	}
	return lines
}

// Lacks reports whether the user's credential shows that it does not allow op. A command can then
// leave out an optional request, whose refusal would end up in the nodes' audit logs.
func (l *Login) Lacks(op auth.Ops) bool {
	grant := l.Grant()
	return grant != nil && !grant.Has(op)
}

// Grant returns the rights that the credentials state, or nil if they state none.
func (l *Login) Grant() *auth.Grant {
	if l.Files == nil {
		return nil
	}
	switch m := l.Files.Current(); {
	case m.Token != "":
		if t, err := auth.ParseToken(m.Token); err == nil {
			return t.Claims.Grant
		}
	case m.Certificate != nil && m.Certificate.Leaf != nil:
		if id, err := auth.IdentityOf(m.Certificate.Leaf); err == nil {
			return &id.Grant
		}
	}
	return nil
}

// Has reports whether the credentials state an operation, or there are none. A token of another
// issuer states none.
func (l *Login) Has(op auth.Ops) bool {
	if l.Files != nil && l.Files.Current().Token != "" {
		grant := l.Grant()
		return grant != nil && grant.Has(op)
	}
	return !l.Lacks(op)
}

// Get sends one request to a node, over TLS if there are credentials. Call load first. Any status
// but 200 is an error, and a refusal is a *DeniedError. The caller closes the body.
func (l *Login) Get(ctx context.Context, address, path string) (*http.Response, error) {
	return l.Request(ctx, http.MethodGet, address, path, nil)
}

// Request is like get for any method.
func (l *Login) Request(ctx context.Context, method, address, path string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+address+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// Commands send few requests to each node.
	dialer := &httpstore.Dialer{Through: hostnet.Dial(hostnet.Of(ctx))}
	base := &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}
	var transport http.RoundTripper = base
	if l.Files != nil {
		transport = auth.NewTransport(l.Files, base)
	}
	resp, err := transport.RoundTrip(req) // unlike http.Client, it sends no token to a redirect's target
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusForbidden {
		return nil, DeniedBy(address, resp)
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
	return nil, &ReplyError{address, resp.StatusCode, Printable(strings.TrimSpace(string(text)))}
}

// ReplyError is a node's reply that is neither a success nor a refusal of the user.
type ReplyError struct {
	address string
	Status  int
	Text    string
}

func (e *ReplyError) Error() string {
	return fmt.Sprintf("%s answers %d %s: %s", e.address, e.Status, http.StatusText(e.Status), e.Text)
}

// DeniedError is a node's refusal of a request that get sent.
type DeniedError struct {
	Address string
	Reason  error
}

func (e *DeniedError) Error() string { return e.Address + " refused: " + Printable(e.Reason.Error()) }

func (e *DeniedError) Is(target error) bool {
	return target == btrlog.ErrDenied || target == auth.ErrByPolicy && errors.Is(e.Reason, target)
}

// DeniedBy returns the *DeniedError for a node's response with the status 403.
func DeniedBy(address string, resp *http.Response) error {
	return &DeniedError{address, auth.ReadRefusal(httpstore.RefusalOf(resp))}
}

// AdviceOnAccess suggests what to do if the nodes refuse the user, or the user refuses the nodes.
func AdviceOnAccess(cmd *cobra.Command, err error) string {
	dir := cmd.Flag("credentials")
	var refusal *auth.Refusal
	switch {
	case dir == nil, errors.Is(err, auth.ErrNoTLS): // that error has its own advice
		return ""
	case errors.As(err, &refusal) && refusal.Reason == auth.Untrusted:
		return "check that " + FileIn(dir.Value.String(), auth.CAFile) + " is this cluster's current CA bundle"
	case !errors.Is(err, btrlog.ErrDenied):
		return ""
	case dir.Value.String() == "":
		return "'btrlog cert --help' explains --credentials and " + EnvCredentials
	case errors.Is(err, auth.ErrByPolicy):
		return "" // the credential itself does not show the cause
	}
	show := "cert show " + ShellWord(dir.Value.String())
	if f := cmd.Flag("token-file"); f != nil && f.Value.String() != "" {
		show = "token inspect " + ShellWord(f.Value.String())
	} else if Exists(dir.Value.String(), auth.TokenFile) {
		show = "token inspect " + ShellWord(dir.Value.String())
	}
	return "'btrlog " + show + "' shows your rights and their expiry"
}

// UsesStore reports whether a command reaches the object store directly, not through the nodes.
func UsesStore(cmd *cobra.Command) bool {
	return SourceOf(cmd, "store").Rank > SourceOf(cmd, "nodes").Rank
}

// SecretText matches a token or a private key.
var SecretText = regexp.MustCompile(
	`eyJ[\w-]{8,}\.eyJ[\w-]{8,}\.[\w-]*|-----BEGIN [A-Z ]*PRIVATE KEY-----[\w\s+/=;\\]*`)

// withoutSecrets hides a token or key that the user gave in place of a file name. Error messages
// end up in logs and tickets.
func withoutSecrets(s string) string { return SecretText.ReplaceAllString(s, "[secret]") }

// checkNoSecrets rejects a token or a private key in an argument or a setting.
func checkNoSecrets(cmd *cobra.Command, args []string) (err error) {
	check := func(where, value string) {
		if SecretText.MatchString(value) {
			err = Usagef("%s is a token or a key, which other users may be able to see there; "+
				"put it in a file, and give the file's name", where)
		}
	}
	for _, a := range args {
		check("an argument", a)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { check("the value of --"+f.Name, f.Value.String()) })
	return err
}

// AskStatus returns the status of the node at address. The status is never nil.
func (l *Login) AskStatus(ctx context.Context, address string) (*node.Status, error) {
	s := new(node.Status)
	return s, l.GetJSON(ctx, address, node.StatusPath, s)
}

var errInvalidReply = errors.New("sent an invalid status")

// GetJSON decodes a node's reply into v.
func (l *Login) GetJSON(ctx context.Context, address, path string, v any) error {
	resp, err := l.Get(ctx, address, path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, report.MaxStatusBytes)).Decode(v); err != nil {
		return fmt.Errorf("%s %w: %w", address, errInvalidReply, err)
	}
	return nil
}

// PostJSON sends in to a node, and decodes the reply into out.
func (l *Login) PostJSON(ctx context.Context, address, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	resp, err := l.Request(ctx, http.MethodPost, address, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(io.LimitReader(resp.Body, 256<<20)).Decode(out)
}

// Hidden replaces a secret.
const Hidden = "[secret]"

// BareURL returns a URL without its user, password, query and fragment.
func BareURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil || u.Opaque != "" {
		return Hidden
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String() + OrElse(u.RawQuery != "", "?"+Hidden, "")
}
