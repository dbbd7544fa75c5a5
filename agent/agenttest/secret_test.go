package agenttest

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

const canary = "hunter2-canary-c0de"

// canaries are the encodings in which the secret could appear.
var canaries = []string{canary, base64.StdEncoding.EncodeToString([]byte(canary))[:20]}

const secretManifests = `apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {password: ` + canary + `}
---
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: program:v1
    env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
    volumeMounts: [{name: db, mountPath: /db}]
  volumes: [{name: db, secret: {secretName: db}}]
---
apiVersion: v1
kind: Pod
metadata: {name: waits}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: program:v1
    env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: db, key: none}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keeps}
spec:
  selector: {matchLabels: {app: keeps}}
  template:
    metadata: {labels: {app: keeps}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: program:v1, volumeMounts: [{name: db, mountPath: /db}]}]
      volumes: [{name: db, secret: {secretName: db}}]
`

// A leakScanner searches data for the secret.
type leakScanner struct{ c *Cluster }

func (s leakScanner) scan(where string, text []byte) {
	for _, w := range canaries {
		if bytes.Contains(text, []byte(w)) {
			s.c.fail("the secret leaked into %s", where)
		}
	}
}

// files scans all files of all machines.
func (s leakScanner) files() {
	for _, m := range s.c.machines {
		err := filepath.WalkDir(m.dir, func(path string, e fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil // a temporary file
			}
			if err != nil || !e.Type().IsRegular() {
				return err
			}
			if body, err := os.ReadFile(path); err == nil {
				s.scan(path, body)
			}
			return nil
		})
		if err != nil {
			s.c.fail("%v", err)
		}
	}
}

// rows scans the nodes' stores, which hold the same data as the Raft log.
func (s leakScanner) rows() {
	for _, m := range s.c.machines {
		for _, row := range m.proc.current().Consensus().Store().List(state.AllKinds, "", "") {
			s.scan(m.Name+": "+row.Key.String(), row.Body)
		}
	}
}

// responses scans the API responses that are available to users who may not read Secrets.
func (s leakScanner) responses(ctx context.Context, p *apiClient) error {
	for _, kind := range []string{"secrets", "pods", "events"} {
		res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: kind, Format: skeinv1.Format_FORMAT_WIDE})
		if err != nil {
			return err
		}
		s.scan("the table of "+kind, []byte(res.String()))
	}
	for _, ref := range []*skeinv1.ObjectRef{{Kind: "secret", Name: "db"}, {Kind: "pod", Name: "user"}, {Kind: "pod", Name: "waits"}} {
		res, err := p.Describe(ctx, &skeinv1.DescribeRequest{Object: ref})
		if err != nil {
			return err
		}
		s.scan("the description of "+ref.GetName(), []byte(res.GetText()))
	}
	stream, err := p.SaveSnapshot(ctx, &skeinv1.SaveSnapshotRequest{})
	if err != nil {
		return err
	}
	defer stream.Close()
	var file bytes.Buffer
	for {
		part, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		file.Write(part.GetChunk())
	}
	s.scan("a snapshot", file.Bytes())
	found := false
	_, err = snapshotfile.Read(&file, func(o *logv1.Object) error {
		found = found || o.GetKey().GetKind() == "Secret"
		s.scan("the snapshot's object "+o.GetKey().GetName(), o.GetBody())
		return nil
	})
	if err == nil && !found {
		err = errors.New("the snapshot contains no Secret")
	}
	return err
}

// changes patches the Secret so that it differs from its manifest, and scans the resulting diff and
// conflict. Afterward, the Deployment that uses the Secret has two revisions.
func (s leakScanner) changes(ctx context.Context, p *apiClient) error {
	patch := `{"data":{"password":"` + base64.StdEncoding.EncodeToString([]byte(canary+"-2")) + `"}}`
	if _, err := p.Patch(ctx, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "secret", Name: "db"}, MergePatch: []byte(patch)}); err != nil {
		return err
	}
	diff, err := p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(secretManifests), Diff: true, DryRun: true})
	if err != nil {
		return err
	}
	s.scan("a diff", []byte(diff.String()))
	if applied := diff.GetApplied()[0]; len(applied.GetConflicts()) == 0 || !strings.Contains(applied.GetDiff(), "(changed, ") {
		return fmt.Errorf("the diff does not show the change: %v", applied)
	}
	_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(secretManifests)})
	if connect.CodeOf(err) != connect.CodeFailedPrecondition {
		return fmt.Errorf("overwriting the change: want a conflict, got: %w", err)
	}
	s.scan("a conflict", []byte(err.Error()))
	return nil
}

// explanations scans the rollout history, explain output and JSON of the objects that use the
// Secret.
func (s leakScanner) explanations(ctx context.Context, p *apiClient) error {
	keeps := &skeinv1.ObjectRef{Kind: "deployment", Name: "keeps"}
	for _, revision := range []int64{0, 1, 2} {
		res, err := p.RolloutHistory(ctx, &skeinv1.RolloutHistoryRequest{Object: keeps, Revision: revision})
		if err != nil {
			return err
		}
		s.scan("the rollout history", []byte(res.String()))
	}
	for _, ref := range []*skeinv1.ObjectRef{keeps, {Kind: "pod", Name: "user"}, {Kind: "pod", Name: "waits"}} {
		for _, asJSON := range []bool{false, true} {
			res, err := p.Explain(ctx, &skeinv1.ExplainRequest{Object: ref, Json: asJSON})
			if err != nil {
				return err
			}
			s.scan("the explanation of "+ref.GetName(), append(res.GetJson(), res.GetText()...))
		}
	}
	for _, kind := range []string{"revisions", "deployments", "pods", "events"} {
		res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: kind, Format: skeinv1.Format_FORMAT_JSON, ManagedFields: true})
		if err != nil {
			return err
		}
		s.scan("the list of "+kind, res.GetDocument())
	}
	return nil
}

// TestSecretDoesNotLeak checks that a Secret used by a Pod appears in no file, row, log or
// unrelated API response.
func TestSecretDoesNotLeak(t *testing.T) {
	t.Parallel()
	inCluster(t, 4, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(secretManifests)}))
		})
		c.eventually(time.Minute, "two Pods have the secret and the third is waiting", func() string {
			mounted := 0
			for _, m := range c.machines {
				pods, _ := m.volumes.Pods()
				for _, uid := range pods {
					if string(m.volumes.FilesOf(uid, "db")["password"].Data) == canary {
						mounted++
					}
				}
			}
			doc := ""
			c.callAPI(func(ctx context.Context, p *apiClient) error {
				res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: "pod", Name: "waits", Format: skeinv1.Format_FORMAT_JSON})
				doc = string(res.GetDocument())
				return err
			})
			if mounted != 2 || !strings.Contains(doc, `has no key \"none\"`) {
				return fmt.Sprintf("%d Pods have the secret, and the third Pod is: %s", mounted, doc)
			}
			return ""
		})
		s := leakScanner{c}
		c.callAPI(s.changes)
		c.callAPI(s.explanations)
		s.rows()
		s.files()
		c.callAPI(s.responses)
		s.scan("the agents' logs", []byte(c.trace.String()))
	})
}

func TestProvidersTokenStaysOnVoters(t *testing.T) {
	t.Parallel()
	const manifests = `{apiVersion: v1, kind: Namespace, metadata: {name: skein-system}}
---
{apiVersion: v1, kind: Secret, metadata: {name: token, namespace: skein-system}, stringData: {token: ` + canary + `}}
---
{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [203.0.113.7], provider: {type: program, secret: token}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}}`
	inCluster(t, 4, func(c *Cluster) {
		c.eventually(time.Minute, "there are three voters", c.settled)
		c.callAPI(func(ctx context.Context, p *apiClient) error {
			return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(manifests)}))
		})
		c.eventually(time.Minute, "all nodes have the pool, and only the voters have its Secret", func() string {
			pools := 0
			secrets := 0
			for _, m := range c.machines {
				a := m.proc.current()
				pools += len(a.Replica().Store().List("AddressPool", "", ""))
				if len(a.Replica().Store().List("Secret", "", ""))+len(a.Consensus().Store().List("Secret", "", "")) > 0 {
					secrets++
				}
			}
			if pools != 4 || secrets != 3 {
				return fmt.Sprintf("%d nodes have the pool, and %d have the Secret", pools, secrets)
			}
			return ""
		})
		s := leakScanner{c}
		s.rows()
		s.files()
		s.scan("the agents' logs", []byte(c.trace.String()))
	})
}
