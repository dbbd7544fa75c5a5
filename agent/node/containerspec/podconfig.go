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
	"github.com/skein-dev/skein/internal/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// memoryFiles keeps small files in memory, for root alone, which outlive the agent.
type MemoryFiles interface {
	Keep(name string, body []byte) error
	Kept() ([][]byte, error)
}

// PodConfig are the ConfigMaps and Secrets that this node was given for its Pods,
// and what their namespaces allow. They are kept in memory only.
type PodConfig struct {
	log  *slog.Logger
	keep MemoryFiles

	mu       sync.Mutex
	have     map[state.Key]*skeinv1.Source
	policies map[string]*skeinv1.NamespacePolicy // by namespace
	fresh    map[string]bool                     // names in keep that were told since the last reset; nil: all there is was told
	synced   bool                                // since this agent started
	News     notify.Signal
}

func NewPodConfig(keep MemoryFiles, log *slog.Logger) *PodConfig {
	s := &PodConfig{log: log, keep: keep, have: map[state.Key]*skeinv1.Source{}, policies: map[string]*skeinv1.NamespacePolicy{}, News: notify.New()}
	if keep == nil {
		return s
	}
	kept, err := keep.Kept()
	if err != nil {
		log.Warn("cannot read what was kept of ConfigMaps and Secrets", "err", err)
	}
	for _, body := range kept {
		msg := &skeinv1.SourcesResponse{}
		if err := proto.Unmarshal(body, msg); err != nil {
			log.Warn("cannot read a kept ConfigMap or Secret", "err", err)
			continue
		}
		s.note(msg)
	}
	return s
}

func keyOf(k *skeinv1.SourceKey) state.Key {
	return state.Key{Kind: k.GetKind(), Namespace: k.GetNamespace(), Name: k.GetName()}
}

func keptAs(msg *skeinv1.SourcesResponse) string {
	if p := msg.GetPolicy(); p != nil {
		return "policy/" + p.GetNamespace()
	}
	return keyOf(msg.GetPut().GetKey()).String()
}

// note takes in one piece. It is called with mu held, or alone.
func (s *PodConfig) note(msg *skeinv1.SourcesResponse) {
	if p := msg.GetPolicy(); p != nil {
		if s.policies[p.GetNamespace()] = p; !says(p) {
			delete(s.policies, p.GetNamespace()) // as if there were none, and there may be none
		}
	}
	if src := msg.GetPut(); src != nil {
		s.have[keyOf(src.GetKey())] = src
	}
}

// Take hears one piece of what a voter tells.
func (s *PodConfig) Take(msg *skeinv1.SourcesResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if msg.GetReset_() {
		s.fresh = map[string]bool{}
	}
	if msg.GetPolicy() != nil || msg.GetPut() != nil {
		name := keptAs(msg)
		if s.fresh != nil {
			s.fresh[name] = true
		}
		s.note(msg)
		s.save(name, msg)
	}
	if key := msg.GetDelete(); key != nil {
		s.drop(keyOf(key))
	}
	if msg.GetSynced() {
		s.prune()
		s.synced = true
		s.News.Notify()
	}
}

// prune drops what was not told since the last reset.
func (s *PodConfig) prune() {
	if s.fresh == nil {
		return
	}
	for _, key := range slices.Collect(maps.Keys(s.have)) {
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
	delete(s.have, key)
	s.save(key.String(), nil)
}

func (s *PodConfig) save(name string, msg *skeinv1.SourcesResponse) {
	if s.keep == nil {
		return
	}
	var body []byte // none: it is forgotten
	if msg != nil && (msg.GetPut() != nil || says(msg.GetPolicy())) {
		var err error
		if body, err = proto.Marshal(&skeinv1.SourcesResponse{Put: msg.GetPut(), Policy: msg.GetPolicy()}); err != nil {
			s.log.Warn("cannot keep a ConfigMap or Secret", "name", name, "err", err)
			return
		}
	}
	if err := s.keep.Keep(name, body); err != nil {
		s.log.Warn("cannot keep a ConfigMap or Secret: after a restart without a voter it will be missing", "name", name, "err", err)
	}
}

// says tells whether a namespace has a policy that differs from that of one which nothing is known of.
func says(p *skeinv1.NamespacePolicy) bool { return len(p.GetAllows()) > 0 || p.GetNoProject() }

// IsProject tells whether a namespace may have been made of a Compose file.
func (s *PodConfig) IsProject(namespace string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.policies[namespace].GetNoProject()
}

// Allowed tells what a namespace allows its containers.
func (s *PodConfig) Allowed(namespace string) container.Allowed {
	s.mu.Lock()
	defer s.mu.Unlock()
	have := s.policies[namespace].GetAllows()
	return container.Allowed{
		HostPaths: slices.Contains(have, object.AnnotationHostPath), NFS: slices.Contains(have, core.AnnotationNFS), Privileged: slices.Contains(have, object.AnnotationPrivileged),
		Capabilities: object.CapabilitiesIn(have),
	}
}

// permit refuses a container that asks for more than its namespace allows.
func Permit(namespace string, c container.Spec) error {
	err := c.Check()
	switch {
	case err == nil:
		return nil
	case (c.Sandbox.HostPIDs || c.Sandbox.HostIPC) && !c.Security.Allowed.Privileged:
		return fmt.Errorf("the namespace %q does not allow hostPID and hostIPC (annotation %s)", namespace, object.AnnotationPrivileged)
	case c.Security.RaisesLimits && !c.Security.Allowed.Capability("SYS_RESOURCE"):
		return fmt.Errorf("%w, %q (annotation %s)", err, namespace, object.AnnotationCapabilities)
	case c.Security.Privileged:
		return fmt.Errorf("the namespace %q does not allow securityContext.privileged (annotation %s)", namespace, object.AnnotationPrivileged)
	}
	return fmt.Errorf("securityContext.capabilities.add: %w, %q (annotation %s)", err, namespace, object.AnnotationCapabilities)
}

var (
	errNoSource = errors.New("not found")
	// errUnheard says that no voter has told yet what there is.
	ErrUnheard = errors.New("no voter has been reached since this agent started")
)

// source returns a ConfigMap or Secret. The error wraps errNoSource when there is
// none, and errUnheard while that cannot be known.
func (s *PodConfig) source(kind string, pod *corev1.Pod, name string) (*skeinv1.Source, error) {
	src, err := s.told(state.Key{Kind: kind, Namespace: pod.Namespace, Name: name})
	if err != nil {
		return nil, fmt.Errorf("%s %q in namespace %q: %w", kind, writtenName(pod, name), pod.Namespace, err)
	}
	return src, nil
}

// told returns what a voter has told by this key, else errNoSource or ErrUnheard.
func (s *PodConfig) told(key state.Key) (*skeinv1.Source, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if src, ok := s.have[key]; ok {
		return src, nil
	}
	if !s.synced {
		return nil, ErrUnheard
	}
	return nil, errNoSource
}

// Secret returns the type and the values of a Secret of a Pod of this node.
func (s *PodConfig) Secret(pod *corev1.Pod, name string) (kind corev1.SecretType, data map[string][]byte, err error) {
	src, err := s.source("Secret", pod, name)
	return corev1.SecretType(src.GetType()), src.GetData(), err
}

// writtenName is what the manifest calls a ConfigMap or Secret, of which the Pod may read a copy.
func writtenName(pod *corev1.Pod, name string) string {
	if owner := metav1.GetControllerOf(pod); owner != nil {
		return object.OriginalName(name, owner.Name)
	}
	return name
}

// valueOf returns the value of a key, and whether there is one: without what is
// optional there is none.
func (s *PodConfig) valueOf(pod *corev1.Pod, kind, name, key string, optional *bool) (value []byte, there bool, err error) {
	src, err := s.source(kind, pod, name)
	if err != nil {
		if errors.Is(err, errNoSource) && isTrue(optional) {
			return nil, false, nil
		}
		return nil, false, err
	}
	if value, there = src.GetData()[key]; !there && !isTrue(optional) {
		return nil, false, fmt.Errorf("%s %q in namespace %q has no key %q", kind, writtenName(pod, name), pod.Namespace, key)
	}
	return value, there, nil
}
