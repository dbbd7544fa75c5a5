package storage

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// LastUsedText says how old the data of a volume is: "last used 3 days ago".
func LastUsedText(v *corev1.PersistentVolume, now time.Time) string {
	at, unused := VolumeLastUsed(v)
	if !unused {
		at = now
	}
	for _, unit := range []struct {
		name string
		is   time.Duration
	}{{"day", 24 * time.Hour}, {"hour", time.Hour}, {"minute", time.Minute}} {
		switch n := now.Sub(at) / unit.is; {
		case n == 1:
			return "last used one " + unit.name + " ago"
		case n > 1:
			return fmt.Sprintf("last used %d %ss ago", n, unit.name)
		}
	}
	return "last used just now"
}
