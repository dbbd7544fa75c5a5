package node

import (
	"sync"

	corev1 "k8s.io/api/core/v1"
)

// startWatches reports container starts to callers that must not miss a short-lived container. The
// zero value is ready to use.
type startWatches struct {
	mu   sync.Mutex
	pods map[*[]*corev1.Pod]struct{} // one list for each watch
}

// watch begins recording. stop returns the Pods for which a start has begun or ended since then.
func (s *startWatches) watch() (stop func() []*corev1.Pod) {
	list := new([]*corev1.Pod)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pods == nil {
		s.pods = map[*[]*corev1.Pod]struct{}{}
	}
	s.pods[list] = struct{}{}
	return func() []*corev1.Pod {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.pods, list)
		return *list
	}
}

// record must be called before and after each start of one of the Pod's containers.
func (s *startWatches) record(pod *corev1.Pod) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for list := range s.pods {
		*list = append(*list, pod)
	}
}
