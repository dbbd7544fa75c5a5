package imagegc

import "time"

// Keep exempts an image from automatic deletion for some time.
func (c *Collector) Keep(digest string, d time.Duration) {
	c.keptUntil.Store(digest, time.Now().Add(d))
}

func (c *Collector) isKept(digest string) bool {
	_, kept := c.keptUntil.Load(digest)
	return kept
}

func (c *Collector) expireKept() {
	for digest, until := range c.keptUntil.Range {
		if time.Now().After(until.(time.Time)) {
			c.keptUntil.CompareAndDelete(digest, until)
		}
	}
}
