package peer

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// sourceHandler serves each node the ConfigMaps and Secrets that its Pods reference.
type sourceHandler struct {
	*Server
	skeinv1connect.UnimplementedSourceServiceHandler
}

// Sources streams the ConfigMaps and Secrets of the calling node's Pods.
func (s *sourceHandler) Sources(ctx context.Context, _ *skeinv1.SourcesRequest, stream skeinv1connect.SourceServiceSourcesServerStream) error {
	if !s.IsVoter() || !s.Cfg.Consensus.CaughtUp() {
		return backend.ErrNotLeader // missing rows would look like deletions
	}
	ctx, cancel := s.UntilLeaderChange(ctx)
	defer cancel()
	return s.SourcesOf(ctx, identity.PeerName(ctx), stream.Send)
}

// SourcesOf sends the configuration that a node's Pods reference, followed by changes to it, until
// ctx is done. The set of Pods comes from this agent's store, not from the caller. A voter calls
// SourcesOf directly for its own node.
func (s *Server) SourcesOf(ctx context.Context, node string, send func(*skeinv1.SourcesResponse) error) error {
	store := s.Cfg.Consensus.Store()
	pods := store.Mirror(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(node)})
	defer pods.Close()
	watch := store.Changed(state.Selector{Kind: object.KindNamespace}, state.Selector{Kind: object.KindConfigMap}, state.Selector{Kind: object.KindSecret},
		state.Selector{Kind: object.KindServiceAccount})
	defer watch.Close()
	due := time.NewTimer(0)
	defer due.Stop()
	t := &podConfigStream{server: s, node: node, send: send, pods: pods, bound: map[string]map[string]bool{}, sources: map[string]podSources{}, sent: map[state.Key]uint64{}, policies: map[string]*skeinv1.NamespacePolicy{}}
	if err := send(&skeinv1.SourcesResponse{Reset_: true}); err != nil {
		return err
	}
	for first := true; ; first = false {
		changed, err := t.update()
		if err == nil {
			next, signed, tokenErr := t.tokens()
			changed = changed || signed
			err = tokenErr
			if next.IsZero() {
				due.Stop()
			} else {
				due.Reset(next.Sub(t.server.Cfg.Now()))
			}
		}
		if err == nil && (changed || first) {
			err = send(&skeinv1.SourcesResponse{Synced: true})
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-pods.C():
		case <-watch.C():
		case <-due.C:
		}
	}
}

// podSources lists the configuration that a Pod references.
type podSources struct {
	keys   []state.Key
	tokens []podToken
}

// podConfigStream tracks what has been sent to one node.
type podConfigStream struct {
	server   *Server
	node     string
	send     func(*skeinv1.SourcesResponse) error
	pods     *state.Mirror
	bound    map[string]map[string]bool // Pod UIDs by namespace
	sources  map[string]podSources      // by Pod UID, for Pods that reference anything
	sent     map[state.Key]uint64
	policies map[string]*skeinv1.NamespacePolicy // by namespace
	renew    map[state.Key]sentToken             // nil before the first pass
}

// update sends what has changed since the last call and reports whether it sent anything.
func (t *podConfigStream) update() (changed bool, err error) {
	want, err := t.referenced()
	if err != nil {
		return false, err
	}
	emit := func(msg *skeinv1.SourcesResponse) {
		if err == nil {
			changed = true
			err = t.send(msg)
		}
	}
	store := t.server.Cfg.Consensus.Store()
	for ns := range t.bound {
		policy := &skeinv1.NamespacePolicy{Namespace: ns}
		if row, ok := store.Get(state.Key{Kind: object.KindNamespace, Name: ns}); ok {
			obj, err := object.Decode[corev1.Namespace](row)
			if err != nil {
				return changed, err
			}
			policy.Allows = object.PoliciesOf(obj)
			policy.NoProject = !object.IsProject(obj)
			policy.RequiredHostPaths = hostpaths.Required(obj.Annotations)
		}
		if !proto.Equal(t.policies[ns], policy) {
			t.policies[ns] = policy
			emit(&skeinv1.SourcesResponse{Policy: policy})
		}
	}
	for ns, policy := range t.policies {
		if t.bound[ns] != nil {
			continue
		}

		delete(t.policies, ns)
		if len(policy.GetAllows())+len(policy.GetRequiredHostPaths()) > 0 || policy.GetNoProject() { // the node has no more Pods in ns
			emit(&skeinv1.SourcesResponse{Policy: &skeinv1.NamespacePolicy{Namespace: ns}})
		}
	}
	for key := range want {
		row, ok := store.Get(key)
		if !ok || key.Kind == object.KindSecret && ingress.IsKeySecret(key.Namespace, key.Name) {
			delete(want, key)
			continue
		}
		if t.sent[key] == row.Version {
			continue
		}
		src, err := t.server.sourceOf(row)
		if err != nil {
			t.server.Log.Error("failed to read Pod configuration", "kind", key.Kind, "name", key.Namespace+"/"+key.Name, "err", err)
			continue // block only the Pods that need this object
		}
		t.sent[key] = row.Version
		emit(&skeinv1.SourcesResponse{Put: src})
	}
	for key := range t.sent {
		if !want[key] {
			delete(t.sent, key)
			emit(&skeinv1.SourcesResponse{Delete: sourceKey(key)})
		}
	}
	return changed, err
}

// referenced returns the keys that the node's Pods reference.
func (t *podConfigStream) referenced() (map[state.Key]bool, error) {
	deleted, put := t.pods.Update()
	for _, row := range deleted {
		delete(t.sources, row.UID)
		delete(t.bound[row.Key.Namespace], row.UID)
		if len(t.bound[row.Key.Namespace]) == 0 {
			delete(t.bound, row.Key.Namespace)
		}
	}
	for _, row := range put {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if t.bound[row.Key.Namespace] == nil {
			t.bound[row.Key.Namespace] = map[string]bool{}
		}
		t.bound[row.Key.Namespace][row.UID] = true
		delete(t.sources, row.UID)
		if n := (podSources{object.SourcesOf(pod), tokensOf(pod)}); pod.Spec.NodeName == t.node && len(n.keys)+len(n.tokens) > 0 {
			t.sources[row.UID] = n
		}
	}
	keys := map[state.Key]bool{}
	for _, n := range t.sources {
		for _, key := range n.keys {
			keys[key] = true
		}
	}
	return keys, nil
}

func sourceKey(key state.Key) *skeinv1.SourceKey {
	return &skeinv1.SourceKey{Kind: key.Kind, Namespace: key.Namespace, Name: key.Name}
}

// sourceOf converts a ConfigMap or Secret row to a message for a node, decrypting a Secret. The
// caller must have checked that the node may read the row.
func (s *Server) sourceOf(row *state.Row) (*skeinv1.Source, error) {
	out := &skeinv1.Source{Key: sourceKey(row.Key), Uid: row.UID, Version: row.Version, Data: map[string][]byte{}}
	if row.Key.Kind == object.KindConfigMap {
		c, err := object.Decode[corev1.ConfigMap](row)
		if err != nil {
			return nil, err
		}
		for k, v := range c.Data {
			out.Data[k] = []byte(v)
		}
		for k, v := range c.BinaryData {
			out.Data[k] = v
		}
		return out, nil
	}
	if s.Cfg.Sealer == nil {
		return nil, store.ErrNoSealer
	}
	secret, err := object.OpenSecret(row, s.Cfg.Sealer)
	if err != nil {
		return nil, err
	}
	if err := s.Accounts.FillSecret(secret); err != nil {
		return nil, err
	}
	out.Type = string(secret.Type)
	out.Data = secret.Data
	return out, nil
}
