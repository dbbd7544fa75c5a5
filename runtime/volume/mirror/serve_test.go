package mirror_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
)

// loneSize does not end at a region or a block.
const loneSize = 17*mib + sectorSize

var validHello = mirror.Hello{Version: 1, Volume: volumeID, Generation: 2, Epoch: 5, From: "a", To: "b", Size: loneSize}

// runLone runs only one member of a volume, whose primary is n1 and whose mirror is n2. The test
// plays the other member. Whatever it sends, the copy must stay usable and keep its size.
func runLone(t *testing.T, node string, test func(*testing.T, *mirrortest.Network, *mirror.Copy)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		record := mirrorstate.New(2, loneSize, mirrorstate.Member{Image: "a", Node: "n1"}).Add("b", "n2")
		record.Epoch = 5
		network := mirrortest.NewNetwork()
		disk := mirrortest.NewDisk(0)
		started := time.Now()
		c := mirror.New(mirror.Config{
			Volume: volumeID, Node: node, Disk: disk.Mount(), Limiter: mirror.NewLimiter(), Logger: slog.New(slog.DiscardHandler),
			Changed: func() {}, Lease: func(uint64, time.Duration) error { return nil }, Now: func() time.Duration { return time.Since(started) },
			Dial: func(ctx context.Context, to string) (net.Conn, error) { return network.Dial(ctx, node, to) },
			Propose: func(_ context.Context, p mirrorstate.Proposal) (mirrorstate.Record, error) {
				return record.Accept(node, p)
			},
		}, record)
		network.Listen(node, func(conn net.Conn, from string) {
			defer conn.Close()
			if h, err := mirror.ReadHello(conn); err == nil {
				c.Serve(conn, from, h)
			}
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer time.Sleep(time.Minute)
		defer cancel()
		go c.Run(ctx)
		synctest.Wait()
		test(t, network, c)
		time.Sleep(3 * time.Second)
		if size, s := disk.Size(mirror.ImageFile), c.Status(); size != loneSize || s.Failed {
			t.Errorf("the image has %d bytes, and the status is %+v", size, s)
		}
	})
}

func dial(t *testing.T, network *mirrortest.Network, from string) net.Conn {
	t.Helper()
	conn, err := network.Dial(t.Context(), from, "n2")
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestMirrorAcceptsOnlyRecordedPrimary(t *testing.T) {
	t.Parallel()
	runLone(t, "n2", func(t *testing.T, network *mirrortest.Network, _ *mirror.Copy) {
		refused := func(from string, h mirror.Hello) bool {
			conn := dial(t, network, from)
			defer conn.Close()
			refusal, err := mirror.Greet(conn, h)
			if err != nil {
				t.Fatal(err)
			}
			return refusal != ""
		}
		if refused("n1", validHello) || !refused("n3", validHello) {
			t.Error("the primary's node is refused, or another node is accepted")
		}
		for name, change := range map[string]func(*mirror.Hello){
			"another version":  func(h *mirror.Hello) { h.Version++ },
			"another volume":   func(h *mirror.Hello) { h.Volume = "other" },
			"an earlier epoch": func(h *mirror.Hello) { h.Epoch-- },
			"an earlier lease": func(h *mirror.Hello) {
				h.Epoch--
				h.Lease = true
			},
			"an unknown epoch":      func(h *mirror.Hello) { h.Epoch++ },
			"an earlier generation": func(h *mirror.Hello) { h.Generation-- },
			"another sender":        func(h *mirror.Hello) { h.From = "c" },
			"another receiver":      func(h *mirror.Hello) { h.To = "c" },
			"a larger size":         func(h *mirror.Hello) { h.Size++ },
			"a negative size":       func(h *mirror.Hello) { h.Size = -1 },
		} {
			h := validHello
			change(&h)
			if !refused("n1", h) {
				t.Errorf("a Hello with %s is accepted", name)
			}
		}
	})
}

// feed sends input, and discards the answers for a while.
func feed(conn net.Conn, input []byte) {
	defer conn.Close()
	go io.Copy(io.Discard, conn)
	conn.SetWriteDeadline(time.Now().Add(time.Second))
	conn.Write(input)
	time.Sleep(3 * time.Second)
}

func FuzzHandshake(f *testing.F) {
	valid, _ := json.Marshal(validHello)
	f.Add(valid, []byte(nil))
	f.Add([]byte(`{"version":1,"volume":"volume","generation":2,"epoch":5,"from":"a","to":"b","lease":true}`), mirror.Requests(loneSize)[0])
	f.Add([]byte(`{"size":"x"`), []byte{1})
	f.Fuzz(func(t *testing.T, hello, rest []byte) {
		runLone(t, "n2", func(t *testing.T, network *mirrortest.Network, _ *mirror.Copy) {
			header := binary.BigEndian.AppendUint32(append([]byte{1}, make([]byte, 16)...), uint32(len(hello)))
			feed(dial(t, network, "n1"), append(append(header, hello...), rest...))
			feed(dial(t, network, "n1"), rest)
		})
	})
}

func FuzzRequests(f *testing.F) {
	for _, seed := range mirror.Requests(loneSize) {
		f.Add(seed, false)
	}
	f.Add(mirror.Requests(loneSize)[0], true)
	f.Fuzz(func(t *testing.T, input []byte, lease bool) {
		runLone(t, "n2", func(t *testing.T, network *mirrortest.Network, _ *mirror.Copy) {
			conn := dial(t, network, "n1")
			h := validHello
			h.Lease = lease
			if refusal, err := mirror.Greet(conn, h); refusal != "" || err != nil {
				t.Fatal(refusal, err)
			}
			feed(conn, input)
		})
	})
}

func FuzzReplies(f *testing.F) {
	for _, seed := range mirror.Replies() {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		runLone(t, "n1", func(t *testing.T, network *mirrortest.Network, c *mirror.Copy) {
			if _, err := c.Device().WriteAt(fill(1, sectorSize), loneSize-sectorSize); err != nil {
				t.Fatal(err)
			}
			network.Listen("n2", func(conn net.Conn, _ string) {
				defer conn.Close()
				go io.Copy(io.Discard, conn)
				// A reply that arrives before its request would only end the stream.
				for rest := input; len(rest) > 0; time.Sleep(time.Millisecond) {
					n := len(rest)
					if n >= 21 {
						n = min(n, 21+int(binary.BigEndian.Uint32(rest[17:])))
					}
					if _, err := conn.Write(rest[:n]); err != nil {
						return
					}
					rest = rest[n:]
				}
			})
			time.Sleep(time.Second)
			network.Crash("n2")
		})
	})
}
