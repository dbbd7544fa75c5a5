package usage

import skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

// Last returns the result of the last Read, or nil, without accessing the disk. The leader triggers
// a Read once a minute. The caller must not modify the result.
func (m *VolumeMeter) Last() *skeinv1.VolumeUsageResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.result
}
