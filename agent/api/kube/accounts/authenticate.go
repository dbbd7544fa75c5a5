package accounts

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// apiAudiences are the audiences that the cluster's API accepts. Charts use both.
var apiAudiences = []string{identity.AccountIssuerURL, "https://kubernetes.default.svc"}

// ErrUnbound means that a token's ServiceAccount, Pod, Node or Secret is not in this voter's store.
// On a follower, the object may be too new to have arrived.
var ErrUnbound = errors.New("no longer exists")

// deletionLeeway is how long tokens stay valid after their object is due to be deleted, as in
// Kubernetes. It limits the tokens of a Pod on a lost node, and of objects with finalizers.
const deletionLeeway = time.Minute

// A Login is a verified token.
type Login struct {
	User      authz.User
	Audiences []string // the requested audiences that the token is valid for
	// Check reports whether the token is still valid. Its result can change only with time and with
	// the rows that Watch selects.
	Check   func() error
	Expires time.Time // zero if the token does not expire
	Watch   []state.Selector
}

// Authenticate verifies a token for at least one of the audiences, or for the cluster's API if none
// is given.
func (t *Tokens) Authenticate(text string, audiences []string) (*Login, error) {
	issuer, err := t.Issuer()
	if err != nil {
		return nil, err
	}
	claims, err := issuer.Verify(text, t.server.Cfg.Now())
	if err != nil {
		return nil, err
	}
	matched, err := matchAudiences(claims.Audience, audiences)
	if err != nil {
		return nil, err
	}
	bound := boundObjects(claims.Account)
	login := &Login{User: t.user(claims), Audiences: matched, Expires: claims.Deadline(), Check: func() error {
		if err := claims.CheckExpiry(t.server.Cfg.Now()); err != nil {
			return err
		}
		if err := t.checkBound(bound); err != nil {
			return err
		}
		return t.checkFirstAccount(claims.Account)
	}}
	for _, b := range bound {
		login.Watch = append(login.Watch, state.Selector{Kind: b.key.Kind, Namespace: b.key.Namespace})
	}
	if err := login.Check(); err != nil {
		return nil, err
	}
	return login, nil
}

// matchAudiences returns the requested audiences that a token has. The default is the cluster's API.
func matchAudiences(token, requested []string) ([]string, error) {
	if len(requested) == 0 {
		requested = apiAudiences
	}
	matched := slices.DeleteFunc(slices.Clone(requested), func(a string) bool { return !slices.Contains(token, a) })
	if len(matched) == 0 {
		return nil, fmt.Errorf("the token is for the audience %s, not for %s", strings.Join(token, ", "), strings.Join(requested, " or "))
	}
	return matched, nil
}

// A boundObject is an object that must exist for a token to be valid.
type boundObject struct {
	key state.Key
	uid string // empty matches any
}

func boundObjects(a identity.Account) (out []boundObject) {
	add := func(kind, namespace string, ref *identity.AccountRef) {
		out = append(out, boundObject{state.Key{Kind: kind, Namespace: namespace, Name: ref.Name}, ref.UID})
	}
	// A Pod can start before the leader has created the default account of its namespace.
	if a.Pod == nil || a.Account != (identity.AccountRef{Name: core.DefaultAccount}) {
		add(object.KindServiceAccount, a.Namespace, &a.Account)
	}
	switch {
	case a.Pod != nil:
		add(object.KindPod, a.Namespace, a.Pod)
	case a.Secret != nil:
		add(object.KindSecret, a.Namespace, a.Secret)
	case a.Node != nil:
		add(object.KindNode, "", a.Node)
	}
	return out
}

func (t *Tokens) checkBound(bound []boundObject) error {
	for _, b := range bound {
		row, ok := t.get(b.key.Kind, b.key.Namespace, b.key.Name)
		if !ok || b.uid != "" && row.UID != b.uid || t.overdue(row) {
			return fmt.Errorf("the token's %s %q %w", b.key.Kind, b.key.Name, ErrUnbound)
		}
	}
	return nil
}

// overdue reports whether an object should have been deleted more than deletionLeeway ago.
func (t *Tokens) overdue(row *state.Row) bool {
	if !bytes.Contains(row.Body, []byte(`"deletionTimestamp"`)) { // avoid decoding on every request
		return false
	}
	var meta metav1.PartialObjectMetadata
	if json.Unmarshal(row.Body, &meta) != nil {
		return true
	}
	return meta.DeletionTimestamp != nil && t.server.Cfg.Now().After(meta.DeletionTimestamp.Add(deletionLeeway))
}

// user returns the identity of a token, with the groups and extra values that Kubernetes reports.
func (t *Tokens) user(claims *identity.AccountClaims) authz.User {
	a := claims.Account
	const prefix = "authentication.kubernetes.io/"
	extra := map[string][]string{prefix + "credential-id": {"JTI=" + claims.ID}}
	for name, ref := range map[string]*identity.AccountRef{"pod": a.Pod, "node": a.Node} {
		if ref == nil {
			continue
		}
		extra[prefix+name+"-name"] = []string{ref.Name}
		if ref.UID != "" {
			extra[prefix+name+"-uid"] = []string{ref.UID}
		}
	}
	user := authz.AccountUser(a.Namespace, a.Account.Name)
	user.UID = cmp.Or(a.Account.UID, t.AccountUID(a.Namespace, a.Account.Name))
	user.Extra = extra
	return user
}
