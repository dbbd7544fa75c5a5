package connect

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/auth/authz"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Status summarizes the cluster: its nodes, its leader, how many failures it tolerates, and its
// problems. A caller without that permission gets a summary of its own namespaces.
func (c *ClusterHandler) Status(ctx context.Context, req *skeinv1.StatusRequest) (*skeinv1.TextResponse, error) {
	age, err := c.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	var o *diagnose.Overview
	if c.Allowed(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus)) {
		o, err = c.Diagnoser.Overview(ctx)
	} else {
		o, err = c.Diagnoser.NamespaceOverview(ctx, c.StatusScope(ctx))
	}
	if err != nil {
		return nil, err
	}
	o.AgeMillis = age.Milliseconds()

	// Chores are not part of every overview, because notifications do not need them.
	var chores []neglect.Note
	if c.Neglect != nil {
		chores, err = c.Neglect.Find(ctx, o.Namespaces)
		if err != nil {
			return nil, err
		}
	}

	summary := neglect.Summarize(chores)
	short := withChores(o, summary)
	short.Abridged = len(summary) < len(chores)
	out := &skeinv1.TextResponse{Text: short.Text(), AgeMs: o.AgeMillis, Note: o.Partial}
	if req.GetJson() {
		if out.Json, err = json.MarshalIndent(withChores(o, chores), "", "    "); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// withChores returns a copy of o with a note for each chore.
func withChores(o *diagnose.Overview, chores []neglect.Note) *diagnose.Overview {
	out := *o
	out.Notes = slices.Clone(o.Notes)
	for _, chore := range chores {
		out.Notes = append(out.Notes, chore.String())
	}
	if len(chores) > 0 && len(o.Namespaces) == 0 {
		out.Notes = append(out.Notes, `to hide a note, pass the words in its brackets to "skein notify silence --for 365d"`)
	}
	return &out
}

// Doctor compares the nodes' views of the network.
func (c *ClusterHandler) Doctor(ctx context.Context, _ *skeinv1.DoctorRequest) (*skeinv1.DoctorResponse, error) {
	return c.Diagnoser.Doctor(ctx)
}

// Await streams an object's progress until it reaches the desired state.
func (c *ClusterHandler) Await(ctx context.Context, req *skeinv1.AwaitRequest, stream skeinv1connect.ClusterServiceAwaitServerStream) error {
	return c.Diagnoser.Await(ctx, req, stream.Send)
}

type explainHandler struct {
	*Server
	skeinv1connect.UnimplementedExplainServiceHandler
}

// Explain explains why an object is in its current state.
func (x *explainHandler) Explain(ctx context.Context, req *skeinv1.ExplainRequest) (*skeinv1.TextResponse, error) {
	age, err := x.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.TextResponse{AgeMs: age.Milliseconds(), Note: x.PartialNote()}
	explanation, err := x.Diagnoser.ExplainObject(ctx, req.GetObject())
	if err != nil {
		return nil, err
	}
	if !req.GetJson() {
		out.Text = explanation.String()
		return out, nil
	}
	out.Json, err = json.MarshalIndent(explanation, "", "  ")
	return out, err
}

// CheckSites checks everything that is needed to serve a URL, or the hosts of Ingresses.
func (x *explainHandler) CheckSites(ctx context.Context, req *skeinv1.CheckSitesRequest) (*skeinv1.CheckSitesResponse, error) {
	age, err := x.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := x.Diagnoser.CheckSites(ctx, req)
	if err != nil {
		return nil, err
	}
	resp.AgeMs = age.Milliseconds()
	resp.Note = x.PartialNote()
	return resp, nil
}

// ListRouters returns the state of the HTTP router on each node.
func (x *explainHandler) ListRouters(ctx context.Context, _ *skeinv1.ListRoutersRequest) (*skeinv1.ListRoutersResponse, error) {
	age, err := x.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	resp, err := x.Diagnoser.ListRouters(ctx)
	if err != nil {
		return nil, err
	}
	resp.AgeMs = age.Milliseconds()
	resp.Note = x.PartialNote()
	return resp, nil
}
