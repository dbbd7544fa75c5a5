package consensus

import (
	"crypto/ed25519"
	"time"
)

const (
	// defaultTimeout is the election timeout on a host of normal speed.
	defaultTimeout = 300 * time.Millisecond
	// slowTimeout is the maximum election timeout, used on very slow hosts such as emulated ones.
	// With a longer timeout, such a host would send heartbeats too rarely for faster nodes.
	slowTimeout = time.Second
	// fastVerify is the longest time that a host may take to verify a signature and still use
	// defaultTimeout. A Raspberry Pi 3 is fast enough.
	fastVerify = 400 * time.Microsecond
)

// ElectionTimeout returns an election timeout scaled to the speed of this host. On a very slow
// host, a single joining node is enough to delay heartbeats by 300 ms.
func ElectionTimeout() time.Duration { return scaledTimeout(verifyTime()) }

func scaledTimeout(verify time.Duration) time.Duration {
	slowdown := float64(min(verify, time.Second)) / float64(fastVerify)
	return min(max(defaultTimeout, time.Duration(slowdown*float64(defaultTimeout))), slowTimeout)
}

// verifyTime measures how long this host takes to verify a signature. It returns the best of
// several runs, to discount contention for the CPU.
func verifyTime() time.Duration {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	message := []byte("how fast is this machine")
	public := key.Public().(ed25519.PublicKey)
	signature := ed25519.Sign(key, message)
	best := time.Hour
	for range 5 {
		start := time.Now()
		ed25519.Verify(public, message, signature)
		best = min(best, time.Since(start))
	}
	return best
}
