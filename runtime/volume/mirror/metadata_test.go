package mirror_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

func TestOnlyCopySurvivesDamagedMetadata(t *testing.T) {
	t.Parallel()
	for how, damage := range map[string]func(data []byte) []byte{
		"zeroed":    func(data []byte) []byte { return make([]byte, len(data)) },
		"flipped":   func(data []byte) []byte { data[3] ^= 1; return data }, // the JSON stays valid
		"truncated": func(data []byte) []byte { return data[:20] },
	} {
		for _, name := range []string{"copy.json", undo.CatalogFile} {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				scenario(t, options{copies: 1}, func(c *cluster) {
					n := c.nodes[0]
					c.populate(1, 1, mib)
					c.takeSnapshot("a")
					c.populate(2, 1, mib)

					c.powerOff(n)
					data, err := n.disk.Mount().ReadFile(name)
					must(c.t, err)
					must(c.t, n.disk.Mount().WriteFile(name, damage(data)))
					c.boot(n)

					c.awaitPod(n)
					c.expect(2, 0, mib)
					c.expectInSnapshot(n, "a", 1, 0, mib)
				})
			})
		}
	}
}

func TestDamagedBitmapHidesNoWrites(t *testing.T) {
	t.Parallel()
	for how, damage := range map[string]func(*mirrortest.Disk){
		"first part zeroed":  func(d *mirrortest.Disk) { d.Corrupt("dirty", make([]byte, sectorSize), 0) },
		"second part zeroed": func(d *mirrortest.Disk) { d.Corrupt("dirty", make([]byte, sectorSize), sectorSize) },
		"second part lost":   func(d *mirrortest.Disk) { d.Truncate("dirty", sectorSize) },
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			scenario(t, options{}, func(c *cluster) {
				primary, absent := c.nodes[0], c.nodes[1]
				c.awaitClean()
				c.powerOff(absent)
				c.populate(1, 3, sectorSize)

				c.powerOff(primary)
				damage(primary.disk)
				c.boot(primary)
				c.boot(absent)
				c.sleep(time.Second)
				c.awaitHealthy()

				c.handOver(absent)
				c.awaitPod(absent)
				c.expect(1, 8*mib, sectorSize)
			})
		})
	}
}
