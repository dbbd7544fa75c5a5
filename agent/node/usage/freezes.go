package usage

import (
	"maps"
	"time"
)

// freezeMemory is how long a freeze is reported. It exceeds the interval of a daily backup.
const freezeMemory = 25 * time.Hour

// A freezeSample is the longest recent freeze of a volume's Pods.
type freezeSample struct {
	took time.Duration
	at   time.Time
}

// NoteFreeze records for how long the Pods of some volumes were frozen.
func (m *VolumeMeter) NoteFreeze(ids []string, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.freezes == nil {
		m.freezes = map[string]freezeSample{}
	}
	maps.DeleteFunc(m.freezes, func(_ string, s freezeSample) bool { return time.Since(s.at) > freezeMemory })

	for _, id := range ids {
		if took >= m.freezes[id].took {
			m.freezes[id] = freezeSample{took: took, at: time.Now()}
		}
	}
}

// longestFreeze returns the longest recent freeze of a volume's Pods, or 0.
func (m *VolumeMeter) longestFreeze(id string) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()

	if s := m.freezes[id]; time.Since(s.at) <= freezeMemory {
		return s.took
	}
	return 0
}
