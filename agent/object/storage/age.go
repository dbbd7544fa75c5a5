package storage

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// LastUsedText describes when a volume was last used: "last used 3 days ago".
func LastUsedText(v *corev1.PersistentVolume, now time.Time) string {
	at, unused := VolumeLastUsed(v)
	if !unused {
		at = now
	}
	for _, unit := range []struct {
		name   string
		length time.Duration
	}{{"day", 24 * time.Hour}, {"hour", time.Hour}, {"minute", time.Minute}} {
		switch n := now.Sub(at) / unit.length; {
		case n == 1:
			return "last used one " + unit.name + " ago"
		case n > 1:
			return fmt.Sprintf("last used %d %ss ago", n, unit.name)
		}
	}
	return "last used just now"
}
