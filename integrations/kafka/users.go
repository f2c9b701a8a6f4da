package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/auth"
)

// Rights says what a user may do, as the flags of 'btrlog token issue' do.
type Rights struct {
	Tenant string `json:"tenant,omitempty"`
	Prefix string `json:"prefix,omitempty"`
	Ops    string `json:"ops,omitempty"` // such as "read,append"; empty for a user without rights
	Class  string `json:"class,omitempty"`
}

func (r Rights) grant() (_ *auth.Grant, err error) {
	g := &auth.Grant{Tenant: r.Tenant, Prefix: r.Prefix, Class: r.Class}
	if g.Ops, err = auth.ParseOps(r.Ops); err == nil {
		err = g.Check()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	return g, nil
}

// User describes a user who logs in by SCRAM.
type User struct {
	Name string `json:"name"`
	Rights
	Mechanisms []string `json:"mechanisms"`
	// PasswordSet is the last time that a password was set.
	PasswordSet time.Time `json:"password_set"`
}

// Users manages the users of a cluster of gateways, whether or not those run. Running gateways
// apply each change at once, also to open connections. The client needs the right to append to the
// gateways' catalog, and their keys if they have any.
type Users struct {
	Client *btrlog.Client
	Name   string       // as in [Config]
	Logger *slog.Logger // may be nil
}

func (u Users) read(ctx context.Context) (*catalog.Catalog, error) {
	c := &catalog.Catalog{
		Client: u.Client.As(btrlog.Mark{Kind: catalog.Kind}),
		Name:   cmp.Or(u.Name, defaultName),
		Logger: cmp.Or(u.Logger, slog.Default()),
	}
	err := c.Read(ctx)
	if errors.Is(err, btrlog.ErrNotFound) {
		return nil, fmt.Errorf("no gateway with the name %q has run in this cluster: %w", c.Name, err)
	}
	return c, err
}

// List returns all users, sorted by name.
func (u Users) List(ctx context.Context) (all []User, _ error) {
	c, err := u.read(ctx)
	if err != nil {
		return nil, err
	}
	logins := c.View().Users
	for _, name := range slices.Sorted(maps.Keys(logins)) {
		user := User{Name: name}
		if g := logins[name].Grant; g != nil {
			user.Rights = Rights{Tenant: g.Tenant, Prefix: g.Prefix, Ops: g.Ops.String(), Class: g.Class}
		}
		for _, m := range slices.Sorted(maps.Keys(logins[name].Passwords)) {
			user.Mechanisms = append(user.Mechanisms, string(m))
			if set := logins[name].Passwords[m].Set; set.After(user.PasswordSet) {
				user.PasswordSet = set
			}
		}
		all = append(all, user)
	}
	return all, nil
}

// ErrNoUser and ErrUserExists say why [Users] has changed nothing.
var (
	ErrNoUser     = errors.New("there is no such user")
	ErrUserExists = errors.New("the user exists already")
)

// edit changes a user who must exist, or must not.
func (u Users) edit(ctx context.Context, name string, exists bool, change func(*access.Login)) error {
	if err := access.CheckUserName(name); err != nil {
		return fmt.Errorf("%w: %w", btrlog.ErrInvalid, err)
	}
	c, err := u.read(ctx)
	if err != nil {
		return err
	}
	if err := access.CheckLevel(ctx, u.Client); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() { stop(c.Follow(ctx)) }()
	defer c.Close(ctx)
	checked := false // the edit may run again, and find its own change
	return c.EditUser(ctx, name, func(l *access.Login) error {
		switch found := len(l.Passwords) > 0; {
		case checked:
		case exists && !found:
			return fmt.Errorf("%s: %w", name, ErrNoUser)
		case found && !exists:
			return fmt.Errorf("%s: %w", name, ErrUserExists)
		}
		checked = true
		change(l)
		return nil
	})
}

func verifiersOf(password string) (map[access.Mechanism]access.Verifier, error) {
	if password == "" {
		return nil, fmt.Errorf("%w: the password is empty", btrlog.ErrInvalid)
	}
	all := map[access.Mechanism]access.Verifier{}
	for _, m := range access.Mechanisms {
		v, err := m.FromPassword(password)
		if err != nil {
			return nil, err
		}
		all[m] = v
	}
	return all, nil
}

// Add creates a user with a password for both mechanisms.
func (u Users) Add(ctx context.Context, name, password string, r Rights) error {
	grant, err := r.grant()
	if err != nil {
		return err
	}
	passwords, err := verifiersOf(password)
	if err != nil {
		return err
	}
	return u.edit(ctx, name, false, func(l *access.Login) { *l = access.Login{Grant: grant, Passwords: passwords} })
}

// SetPassword replaces a user's passwords.
func (u Users) SetPassword(ctx context.Context, name, password string) error {
	passwords, err := verifiersOf(password)
	if err != nil {
		return err
	}
	return u.edit(ctx, name, true, func(l *access.Login) { l.Passwords = passwords })
}

// Grant replaces a user's rights.
func (u Users) Grant(ctx context.Context, name string, r Rights) error {
	grant, err := r.grant()
	if err != nil {
		return err
	}
	return u.edit(ctx, name, true, func(l *access.Login) { l.Grant = grant })
}

// Delete removes a user.
func (u Users) Delete(ctx context.Context, name string) error {
	return u.edit(ctx, name, true, func(l *access.Login) { l.Passwords = nil })
}
