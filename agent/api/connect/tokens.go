package connect

import (
	"cmp"
	"context"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Default token lifetimes.
const (
	joinTTL   = 24 * time.Hour
	clientTTL = 365 * 24 * time.Hour
)

// CreateToken creates a token and returns it. The token cannot be retrieved later, because only its
// hash is stored.
func (c *ClusterHandler) CreateToken(ctx context.Context, req *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	if req.GetRole() != "" && backend.ParseRole(req.GetRole()) == backend.RoleNone {
		return nil, backend.BadRequest("invalid role %q: must be metrics, view, edit or admin, or omitted for a join token", req.GetRole())
	}
	if req.GetTtlMs() < 0 || req.GetUses() < 0 {
		return nil, backend.BadRequest("the token's lifetime and number of uses must not be negative")
	}
	if err := c.checkGrant(ctx, req); err != nil {
		return nil, err
	}
	return c.Issue(ctx, req)
}

// checkGrant returns an error unless the caller holds everything that a new token would allow. A
// join token counts as admin, because the new node may become a voter.
func (s *Server) checkGrant(ctx context.Context, req *skeinv1.CreateTokenRequest) error {
	role := state.Key{Kind: authz.KindClusterRole, Name: authz.RoleGroup(cmp.Or(req.GetRole(), backend.RoleAdmin.String()), "")}
	if req.GetNamespace() != "" {
		role.Name = req.GetRole()
	}
	rules, _ := s.Store.Authorizer().RulesOf(role)
	missing, err := authz.Missing(rules, req.GetNamespace(), 1, func(a authz.Attributes) bool { return s.Allowed(ctx, a) })
	if err == nil && len(missing) > 0 {
		return s.Denial(ctx, missing[0])
	}
	return err
}

// scopeUID returns the UID of the namespace that a new token is limited to, if any.
func (s *Server) scopeUID(req *skeinv1.CreateTokenRequest) (string, error) {
	switch {
	case req.GetNamespace() == "":
		return "", nil
	case backend.ParseRole(req.GetRole()) < backend.RoleView:
		return "", backend.BadRequest("only tokens with the role view, edit or admin can be limited to a namespace")
	}
	row, _, err := s.Row(&skeinv1.ObjectRef{Kind: object.KindNamespace, Name: req.GetNamespace()})
	if err != nil {
		return "", err
	}
	return row.UID, nil
}

// Issue creates a token with the requested lifetime, role and number of uses.
func (s *Server) Issue(ctx context.Context, req *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	namespaceUID, err := s.scopeUID(req)
	if err != nil {
		return nil, err
	}
	ttl := time.Duration(req.GetTtlMs()) * time.Millisecond
	if ttl == 0 {
		ttl = joinTTL
		if req.GetRole() != "" {
			ttl = clientTTL
		}
	}
	now := s.Cfg.Now()
	token, err := identity.NewToken(req.GetRole() != "", now.Add(ttl), s.Cfg.Cluster.CA, s.Cfg.Random)
	if err != nil {
		return nil, err
	}
	stored := &object.Token{
		TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: object.KindToken},
		ObjectMeta: metav1.ObjectMeta{
			Name: token.ID, UID: types.UID(s.Cfg.UID()), CreationTimestamp: metav1.Time{Time: now.Truncate(time.Second)},
		},
		Spec: object.TokenSpec{
			Hash: token.Hash(), Role: req.GetRole(), Uses: req.GetUses(), Description: req.GetDescription(),
			Namespace: req.GetNamespace(), NamespaceUID: namespaceUID,
			Expires: &metav1.Time{Time: now.Add(ttl).Truncate(time.Second)},
		},
	}
	if _, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Creation(stored)); err != nil {
		return nil, err
	}
	out := &skeinv1.CreateTokenResponse{
		Id: token.ID, Token: token.String(), Namespace: req.GetNamespace(),
		CaPem: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Cfg.Cluster.CA})),
	}
	if req.GetRole() == "" {
		out.JoinCommand = fmt.Sprintf("skeind run --join %s --token %s", s.Cfg.Cluster.Advertise(), token.String())
	}
	return out, nil
}

// ListTokens lists the tokens, without their secrets.
func (c *ClusterHandler) ListTokens(ctx context.Context, req *skeinv1.ListTokensRequest) (*skeinv1.GetResponse, error) {
	table := &skeinv1.Table{Columns: []string{"ID", "FOR", "USED", "EXPIRES", "DESCRIPTION", "AGE"}}
	rows := c.Cfg.Consensus.Store().List(object.KindToken, "", "")
	for _, row := range rows {
		t, err := object.Decode[object.Token](row)
		if err != nil {
			return nil, err
		}
		table.Rows = append(table.Rows, &skeinv1.TableRow{Key: t.Name, Cells: tokenCells(t, c.Cfg.Now())})
	}
	if f := req.GetFormat(); f == skeinv1.Format_FORMAT_UNSPECIFIED || f == skeinv1.Format_FORMAT_WIDE {
		return &skeinv1.GetResponse{Table: table}, nil
	}
	redacted, err := withoutHashes(rows)
	if err != nil {
		return nil, err
	}
	doc, err := printer.Document(redacted, req.GetFormat(), false)
	if err != nil {
		return nil, err
	}
	return &skeinv1.GetResponse{Document: doc}, nil
}

func tokenCells(t *object.Token, now time.Time) []string {
	use := "joining"
	used := fmt.Sprintf("%d of any number", t.Spec.Used)
	if t.Spec.Uses > 0 {
		used = fmt.Sprintf("%d of %d", t.Spec.Used, t.Spec.Uses)
	}
	if t.Spec.Role != "" {
		use = "people (" + t.Spec.Role + ")"
		used = lastUse(t, now)
	}
	if t.Spec.Namespace != "" {
		use = "people (" + t.Spec.Role + " in " + t.Spec.Namespace + ")"
	}
	if t.Spec.Role == backend.RoleMetrics.String() {
		use = "reading metrics"
	}
	expires := "never"
	if e := t.Spec.Expires; e != nil {
		expires = "in " + duration.HumanDuration(e.Sub(now))
		if now.After(e.Time) {
			expires = "expired"
		}
	}
	return []string{t.Name, use, used, expires, t.Spec.Description, t.CreationTimestamp.UTC().Format(time.RFC3339)}
}

// lastUse returns an age as one word, so that the later columns keep their positions for scripts.
func lastUse(t *object.Token, now time.Time) string {
	age := now.Sub(t.LastUsed)
	switch {
	case t.LastUsed.IsZero():
		return "-"
	case age < cluster.TokenUseInterval:
		return "<1h"
	}
	return duration.ShortHumanDuration(age)
}

// withoutHashes returns rows without the token hashes, which could be attacked offline.
func withoutHashes(rows []*state.Row) ([]*state.Row, error) {
	var out []*state.Row
	for _, row := range rows {
		t, err := object.Decode[object.Token](row)
		if err != nil {
			return nil, err
		}
		t.Spec.Hash = ""
		enc, err := object.Encode(t)
		if err != nil {
			return nil, err
		}
		r := *row
		r.Body = slices.Clone(enc.GetBody())
		out = append(out, &r)
	}
	return out, nil
}

// RevokeToken deletes a token, with immediate effect.
func (c *ClusterHandler) RevokeToken(ctx context.Context, req *skeinv1.RevokeTokenRequest) (*skeinv1.RevokeTokenResponse, error) {
	key := state.Key{Kind: object.KindToken, Name: req.GetId()}
	if _, ok := c.Cfg.Consensus.Store().Get(key); !ok {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list tokens with "skein token ls"`, "token %q not found", req.GetId())
	}
	if _, err := c.Store.Change(ctx, c.Writer(ctx), store.Options{}, store.Deletion(key, store.DeleteOptions{Direct: true})); err != nil {
		return nil, err
	}
	return &skeinv1.RevokeTokenResponse{}, nil
}
