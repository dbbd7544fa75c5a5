package dashboard

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *server) mayApply(c backend.Caller) bool {
	z := s.Backend.Store.Authorizer()
	return z.MayUseVerb(c.User, "create") || z.MayUseVerb(c.User, "patch")
}

func applyPage(_ context.Context, v *view) (any, error) {
	if !v.MayApply {
		return nil, &failure{Message: "Your token does not allow changes", status: http.StatusForbidden}
	}
	v.Title = "Apply"
	if v.Namespace == "" && len(v.Visible) == 1 {
		return v.Visible[0], nil
	}
	return backend.NamespaceOrDefault(v.Namespace), nil
}

// An applyResult is the diff of a manifest, or the outcome of applying it.
type applyResult struct {
	Objects  []appliedObject
	Warnings []string
	Command  string
	Failure  *failure
	Applied  bool
	// Overwrites means that the manifest changes values that another command has set.
	Overwrites bool
	// Digest identifies the manifest and its changes. It is empty if there is nothing to apply.
	Digest string
	// Outdated means that the manifest was not applied because its diff has changed.
	Outdated bool
}

type appliedObject struct {
	Name, Action, Link string
	Diff               []diffLine
}

type diffLine struct{ Class, Text string }

// serveApply responds with the diff of a manifest. If the form has the digest of that diff,
// serveApply applies the manifest instead, so users only apply changes that they have seen.
func (s *server) serveApply(w http.ResponseWriter, r *http.Request) {
	manifest := strings.ReplaceAll(r.Form.Get("manifest"), "\r\n", "\n")
	req := &skeinv1.ApplyRequest{Manifest: []byte(manifest), Filename: "manifest", Namespace: backend.NamespaceOrDefault(r.Form.Get("namespace")), Diff: true}
	result := s.apply(r.Context(), req)
	if seen := r.Form.Get("digest"); seen != "" && result.Failure == nil {
		result.Outdated = seen != result.Digest
		if !result.Outdated {
			req.Diff = false
			req.Force = result.Overwrites
			result = s.apply(r.Context(), req)
		}
	}
	s.writeHTML(w, http.StatusOK, "apply-result", result)
}

func (s *server) apply(ctx context.Context, req *skeinv1.ApplyRequest) *applyResult {
	resp, err := s.cluster.Apply(ctx, req)
	if err != nil {
		return &applyResult{Failure: s.failure(ctx, err)}
	}
	out := &applyResult{
		Warnings: append(resp.GetWarnings(), resp.GetNotes()...), Applied: !req.GetDiff(),
		Command: "skein apply -f FILE" + namespaceFlag(req.GetNamespace()),
	}
	digest := sha256.New()
	changed := false
	fmt.Fprintf(digest, "%q %q", req.GetNamespace(), req.GetManifest())
	for _, applied := range resp.GetApplied() {
		ref := applied.GetObject()
		obj := appliedObject{Name: ref.GetKind() + "/" + ref.GetName(), Action: applied.GetAction(), Diff: diffLines(applied.GetDiff())}
		if out.Applied {
			obj.Link = objectLink(ref.GetKind(), ref.GetNamespace(), ref.GetName())
		}
		for _, line := range obj.Diff {
			if line.Class == "added" || line.Class == "removed" {
				fmt.Fprintln(digest, obj.Name, line.Text)
			}
		}
		for _, conflict := range applied.GetConflicts() {
			fmt.Fprintln(digest, obj.Name, "conflict") // its text has an age
			out.Warnings = append(out.Warnings, obj.Name+": "+conflict)
			out.Overwrites = true
		}
		changed = changed || obj.Action != "unchanged"
		out.Objects = append(out.Objects, obj)
	}

	if out.Overwrites || req.GetForce() {
		out.Command += " --force"
	}
	if changed && !out.Applied {
		out.Digest = hex.EncodeToString(digest.Sum(nil))
	}
	return out
}

// diffLines classifies the lines of a unified diff, and omits its header.
func diffLines(diff string) (out []diffLine) {
	for line := range strings.Lines(diff) {
		class := map[byte]string{'@': "hunk", '+': "added", '-': "removed"}[line[0]]
		if len(out) > 0 || class == "hunk" {
			out = append(out, diffLine{class, strings.TrimSuffix(line, "\n")})
		}
	}
	return out
}
