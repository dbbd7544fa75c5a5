package containerspec

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// MemoryFiles stores small files in memory. They are readable only by root and survive an agent
// restart.
type MemoryFiles interface {
	Keep(name string, body []byte) error
	Kept() ([][]byte, error)
}

// PodConfig caches the ConfigMaps and Secrets of this node's Pods, and the policies of the Pods'
// namespaces. The cached data is never written to disk.
type PodConfig struct {
	log   *slog.Logger
	files MemoryFiles

	mu       sync.Mutex
	sources  map[state.Key]*skeinv1.Source
	policies map[string]*skeinv1.NamespacePolicy // by namespace
	fresh    map[string]bool                     // names received since the last reset; nil once the snapshot is complete
	synced   bool                                // a snapshot has completed since the agent started
	Changed  notify.Signal
}

func NewPodConfig(files MemoryFiles, log *slog.Logger) *PodConfig {
	s := &PodConfig{log: log, files: files, sources: map[state.Key]*skeinv1.Source{}, policies: map[string]*skeinv1.NamespacePolicy{}, Changed: notify.New()}
	if files == nil {
		return s
	}
	cached, err := files.Kept()
	if err != nil {
		log.Warn("cannot read cached ConfigMaps and Secrets", "err", err)
	}
	for _, body := range cached {
		msg := &skeinv1.SourcesResponse{}
		if err := proto.Unmarshal(body, msg); err != nil {
			log.Warn("cannot decode cached ConfigMap or Secret", "err", err)
			continue
		}
		s.put(msg)
	}
	return s
}

func stateKey(k *skeinv1.SourceKey) state.Key {
	return state.Key{Kind: k.GetKind(), Namespace: k.GetNamespace(), Name: k.GetName()}
}

func cacheName(msg *skeinv1.SourcesResponse) string {
	if p := msg.GetPolicy(); p != nil {
		return "policy/" + p.GetNamespace()
	}
	return stateKey(msg.GetPut().GetKey()).String()
}

// put adds a policy or source to the cache. The caller must hold mu or have exclusive access.
func (s *PodConfig) put(msg *skeinv1.SourcesResponse) {
	if p := msg.GetPolicy(); p != nil {
		s.policies[p.GetNamespace()] = p
		if !isNonDefault(p) {
			delete(s.policies, p.GetNamespace()) // equivalent to no policy; the namespace may be deleted
		}
	}
	if src := msg.GetPut(); src != nil {
		s.sources[stateKey(src.GetKey())] = src
	}
}

// Update applies one message of a voter's stream.
func (s *PodConfig) Update(msg *skeinv1.SourcesResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if msg.GetReset_() {
		s.fresh = map[string]bool{}
	}
	if msg.GetPolicy() != nil || msg.GetPut() != nil {
		name := cacheName(msg)
		if s.fresh != nil {
			s.fresh[name] = true
		}
		s.put(msg)
		s.save(name, msg)
	}
	if key := msg.GetDelete(); key != nil {
		s.drop(stateKey(key))
	}
	if msg.GetSynced() {
		s.prune()
		s.synced = true
		s.Changed.Notify()
	}
}

// Fill adds sources and policies that may be out of date, unless the cache has any from a voter. It
// does not keep them for the next agent. complete is set if no other sources exist.
func (s *PodConfig) Fill(messages []*skeinv1.SourcesResponse, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.synced || s.fresh != nil || len(s.sources) > 0 {
		return
	}
	for _, msg := range messages {
		s.put(msg)
	}
	s.synced = complete
	s.Changed.Notify()
}

// prune drops the entries that were not received since the last reset.
func (s *PodConfig) prune() {
	if s.fresh == nil {
		return
	}
	for _, key := range slices.Collect(maps.Keys(s.sources)) {
		if !s.fresh[key.String()] {
			s.drop(key)
		}
	}
	for ns := range s.policies {
		if !s.fresh["policy/"+ns] {
			delete(s.policies, ns)
			s.save("policy/"+ns, nil)
		}
	}
	s.fresh = nil
}

func (s *PodConfig) drop(key state.Key) {
	delete(s.sources, key)
	s.save(key.String(), nil)
}

func (s *PodConfig) save(name string, msg *skeinv1.SourcesResponse) {
	if s.files == nil {
		return
	}
	var body []byte // nil deletes the file
	if msg != nil && (msg.GetPut() != nil || isNonDefault(msg.GetPolicy())) {
		var err error
		if body, err = proto.Marshal(&skeinv1.SourcesResponse{Put: msg.GetPut(), Policy: msg.GetPolicy()}); err != nil {
			s.log.Warn("cannot encode ConfigMap or Secret", "name", name, "err", err)
			return
		}
	}
	if err := s.files.Keep(name, body); err != nil {
		s.log.Warn("cannot cache ConfigMap or Secret; it will be missing after a restart until a voter is reachable", "name", name, "err", err)
	}
}

// isNonDefault reports whether p differs from the policy of an unknown namespace.
func isNonDefault(p *skeinv1.NamespacePolicy) bool {
	return len(p.GetAllows())+len(p.GetRequiredHostPaths()) > 0 || p.GetNoProject()
}

// RequiredHostPaths returns the host paths that must not be created for the Pods of a namespace.
func (s *PodConfig) RequiredHostPaths(namespace string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.policies[namespace].GetRequiredHostPaths()
}

// IsProject reports whether a namespace may have been created from a Compose file.
func (s *PodConfig) IsProject(namespace string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.policies[namespace].GetNoProject()
}

// Allowed returns the privileges that a namespace allows its containers.
func (s *PodConfig) Allowed(namespace string) container.Allowed {
	s.mu.Lock()
	defer s.mu.Unlock()
	allows := s.policies[namespace].GetAllows()
	return container.Allowed{
		HostPaths: slices.Contains(allows, object.AnnotationHostPath), NFS: slices.Contains(allows, core.AnnotationNFS), Privileged: slices.Contains(allows, object.AnnotationPrivileged),
		Capabilities: object.CapabilitiesIn(allows),
	}
}

// Permit returns an error if a container requests more than its namespace allows.
func Permit(namespace string, c container.Spec) error {
	err := c.Check()
	switch {
	case err == nil:
		return nil
	case (c.Sandbox.HostPIDs || c.Sandbox.HostIPC) && !c.Security.Allowed.Privileged:
		return fmt.Errorf("namespace %q does not allow hostPID or hostIPC (controlled by the namespace annotation %s)", namespace, object.AnnotationPrivileged)
	case c.Security.RaisesLimits && !c.Security.Allowed.HasCapability("SYS_RESOURCE"):
		return fmt.Errorf("%w %q (controlled by the namespace annotation %s)", err, namespace, object.AnnotationCapabilities)
	case c.Security.Privileged:
		return fmt.Errorf("namespace %q does not allow securityContext.privileged (controlled by the namespace annotation %s)", namespace, object.AnnotationPrivileged)
	}
	return fmt.Errorf("securityContext.capabilities.add: %w %q (controlled by the namespace annotation %s)", err, namespace, object.AnnotationCapabilities)
}

var (
	errNoSource = errors.New("not found")
	// ErrNotSynced means that no voter has sent the sources yet.
	ErrNotSynced = errors.New("no voter has been reachable since the agent started")
)

// source returns a ConfigMap or Secret. The error wraps errNoSource if the object does not exist,
// and ErrNotSynced if the node does not know yet whether it exists.
func (s *PodConfig) source(kind string, pod *corev1.Pod, name string) (*skeinv1.Source, error) {
	src, err := s.lookup(state.Key{Kind: kind, Namespace: pod.Namespace, Name: name})
	if err != nil {
		return nil, fmt.Errorf("%s %q in namespace %q: %w", kind, manifestName(pod, name), pod.Namespace, err)
	}
	return src, nil
}

// lookup returns the source with the given key, or errNoSource or ErrNotSynced.
func (s *PodConfig) lookup(key state.Key) (*skeinv1.Source, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if src, ok := s.sources[key]; ok {
		return src, nil
	}
	if !s.synced {
		return nil, ErrNotSynced
	}
	return nil, errNoSource
}

// Secret returns the type and data of a Secret that a local Pod references.
func (s *PodConfig) Secret(pod *corev1.Pod, name string) (kind corev1.SecretType, data map[string][]byte, err error) {
	src, err := s.source("Secret", pod, name)
	return corev1.SecretType(src.GetType()), src.GetData(), err
}

// manifestName returns the name of a ConfigMap or Secret as written in the manifest. The Pod may
// reference a copy with a different name.
func manifestName(pod *corev1.Pod, name string) string {
	if owner := metav1.GetControllerOf(pod); owner != nil {
		return object.OriginalName(name, owner.Name)
	}
	return name
}

// keyValue returns the value of a key and whether it exists. A missing object or key is not an
// error if optional is true.
func (s *PodConfig) keyValue(pod *corev1.Pod, kind, name, key string, optional *bool) (value []byte, found bool, err error) {
	src, err := s.source(kind, pod, name)
	if err != nil {
		if errors.Is(err, errNoSource) && isTrue(optional) {
			return nil, false, nil
		}
		return nil, false, err
	}
	if value, found = src.GetData()[key]; !found && !isTrue(optional) {
		return nil, false, fmt.Errorf("%s %q in namespace %q has no key %q", kind, manifestName(pod, name), pod.Namespace, key)
	}
	return value, found, nil
}
