package connect

import (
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
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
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
	if err := backend.RequireRole(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
	if req.GetRole() != "" && backend.ParseRole(req.GetRole()) == backend.RoleNone {
		return nil, backend.BadRequest("invalid role %q: must be metrics, view, edit or admin, or omitted for a join token", req.GetRole())
	}
	if req.GetTtlMs() < 0 || req.GetUses() < 0 {
		return nil, backend.BadRequest("the token's lifetime and number of uses must not be negative")
	}
	return c.Issue(ctx, req)
}

// Issue creates a token with the requested lifetime, role and number of uses.
func (s *Server) Issue(ctx context.Context, req *skeinv1.CreateTokenRequest) (*skeinv1.CreateTokenResponse, error) {
	ttl := time.Duration(req.GetTtlMs()) * time.Millisecond
	if ttl == 0 {
		if ttl = joinTTL; req.GetRole() != "" {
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
			Expires: &metav1.Time{Time: now.Add(ttl).Truncate(time.Second)},
		},
	}
	op, err := object.Put(stored, 0)
	if err != nil {
		return nil, err
	}
	if _, err := s.Cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		return nil, err
	}
	out := &skeinv1.CreateTokenResponse{
		Id: token.ID, Token: token.String(),
		CaPem: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Cfg.Cluster.CA})),
	}
	if req.GetRole() == "" {
		out.JoinCommand = fmt.Sprintf("skeind run --join %s --token %s", s.Cfg.Cluster.Advertise(), token.String())
	}
	return out, nil
}

// ListTokens lists the tokens, without their secrets.
func (c *ClusterHandler) ListTokens(ctx context.Context, req *skeinv1.ListTokensRequest) (*skeinv1.GetResponse, error) {
	if err := backend.RequireRole(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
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
	use, used := "joining", fmt.Sprintf("%d of any number", t.Spec.Used)
	if t.Spec.Uses > 0 {
		used = fmt.Sprintf("%d of %d", t.Spec.Used, t.Spec.Uses)
	}
	if t.Spec.Role != "" {
		use, used = "people ("+t.Spec.Role+")", "-"
	}
	if t.Spec.Role == backend.RoleMetrics.String() {
		use = "reading metrics"
	}
	expires := "never"
	if e := t.Spec.Expires; e != nil {
		if expires = "in " + duration.HumanDuration(e.Sub(now)); now.After(e.Time) {
			expires = "expired"
		}
	}
	return []string{t.Name, use, used, expires, t.Spec.Description, t.CreationTimestamp.UTC().Format(time.RFC3339)}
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
	if err := backend.RequireRole(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
	key := state.Key{Kind: object.KindToken, Name: req.GetId()}
	row, ok := c.Cfg.Consensus.Store().Get(key)
	if !ok {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list tokens with "skein token ls"`, "token %q not found", req.GetId())
	}
	txn := &logv1.Txn{Ops: []*logv1.Op{object.Remove(row, c.Cfg.Now())}}
	if _, err := c.Cfg.Consensus.Commit(ctx, txn); err != nil {
		return nil, err
	}
	return &skeinv1.RevokeTokenResponse{}, nil
}
