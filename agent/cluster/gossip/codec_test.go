package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func anyMeta(t *rapid.T) Meta {
	u32 := rapid.Uint32()
	share := rapid.Custom(func(t *rapid.T) Permille { return Permille(rapid.Uint16Range(0, 1000).Draw(t, "share")) })
	return Meta{
		Format: u32.Draw(t, "format"), Incarnation: rapid.Uint64().Draw(t, "epoch"),
		Overloaded: rapid.Bool().Draw(t, "overloaded"),
		Load: Load{
			CPU: share.Draw(t, "cpu"), Memory: share.Draw(t, "memory"), Disk: share.Draw(t, "disk"),
			Load1: u32.Draw(t, "load"), Cores: u32.Draw(t, "cores"), MemoryMB: u32.Draw(t, "mb"), DiskMB: u32.Draw(t, "diskmb"),
			Pressure: Pressure{
				Known: rapid.Bool().Draw(t, "known"), CPU: share.Draw(t, "pcpu"),
				Memory: share.Draw(t, "pmem"), IO: share.Draw(t, "pio"),
			},
		},
	}
}

func TestMetaRoundTrip(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		want := anyMeta(t)
		data := appendMeta(nil, want)
		if len(data) > 60 {
			t.Fatalf("got %d bytes, want at most 60", len(data))
		}
		got, err := parseMeta(data)
		if err != nil || got != want {
			t.Fatalf("got %+v (%v), want %+v", got, err, want)
		}
		// A newer build may append fields.
		if got, err := parseMeta(append(data, "and more"...)); err != nil || got != want {
			t.Fatalf("with trailing data: got %+v (%v), want %+v", got, err, want)
		}
		for n := range data {
			if _, err := parseMeta(data[:n]); err == nil {
				t.Fatalf("parsed only the first %d of %d bytes without error", n, len(data))
			}
		}
	})
}

func TestSignificantChange(t *testing.T) {
	base := Meta{Format: 1, Incarnation: 7, Load: Load{CPU: 500, Memory: 300, Cores: 4, Load1: 100, MemoryMB: 8000, DiskMB: 9000}}
	tests := map[string]struct {
		change func(*Meta)
		want   bool
	}{
		"nothing":           {func(*Meta) {}, false},
		"small CPU change":  {func(m *Meta) { m.Load.CPU += 49 }, false},
		"large CPU change":  {func(m *Meta) { m.Load.CPU += 50 }, true},
		"less memory used":  {func(m *Meta) { m.Load.Memory -= 60 }, true},
		"small load change": {func(m *Meta) { m.Load.Load1 += 199 }, false},
		"load":              {func(m *Meta) { m.Load.Load1 += 200 }, true},
		"pressure":          {func(m *Meta) { m.Load.Pressure.IO = 100 }, true},
		"new format":        {func(m *Meta) { m.Format++ }, true},
		"new incarnation":   {func(m *Meta) { m.Incarnation++ }, true},
		"more memory":       {func(m *Meta) { m.Load.MemoryMB *= 2 }, true},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			after := base
			tt.change(&after)
			if got := significantChange(base, after); got != tt.want {
				t.Errorf("significantChange = %v, want %v", got, tt.want)
			}
		})
	}
}

func TestSampler(t *testing.T) {
	proc := fstest.MapFS{
		"stat":            {Data: []byte("cpu  100 0 100 700 100 0 0 0 0 0\ncpu0 1 1 1 1 1 1\ncpu1 1 1 1 1 1 1\nintr 1 2 3\n")},
		"meminfo":         {Data: []byte("MemTotal:        8192000 kB\nMemFree:  1 kB\nMemAvailable:    6144000 kB\n")},
		"loadavg":         {Data: []byte("1.25 0.50 0.10 2/300 4000\n")},
		"pressure/cpu":    {Data: []byte("some avg10=12.34 avg60=0.00 avg300=0.00 total=0\n")},
		"pressure/memory": {Data: []byte("some avg10=0.00 avg60=0.00 avg300=0.00 total=0\nfull avg10=9.00 avg60=0 avg300=0 total=0\n")},
		"pressure/io":     {Data: []byte("some avg10=100.00 avg60=0.00 avg300=0.00 total=0\n")},
	}
	disk := func() (uint64, uint64, error) { return 25 << 30, 100 << 30, nil }
	s := NewSampler(proc, disk)
	if _, err := s.Sample(); err != nil {
		t.Fatal(err)
	}
	proc["stat"] = &fstest.MapFile{Data: []byte("cpu  160 0 120 1000 120 0 0 0 0 0\ncpu0 1 1 1 1 1 1\ncpu1 1 1 1 1 1 1\n")}
	got, err := s.Sample()
	if err != nil {
		t.Fatal(err)
	}
	want := Load{
		CPU: 200, Memory: 250, Disk: 250, Load1: 125, Cores: 2, MemoryMB: 8000, DiskMB: 102400,
		Pressure: Pressure{Known: true, CPU: 123, IO: 1000},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("load (-want +got):\n%s", diff)
	}

	delete(proc, "pressure/cpu")
	delete(proc, "pressure/memory")
	delete(proc, "pressure/io")
	delete(proc, "meminfo")
	got, err = s.Sample()
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without meminfo: got error %v, want fs.ErrNotExist", err)
	}
	if got.Memory != 250 || got.Pressure.Known {
		t.Errorf("without meminfo and pressure: got %+v, want the previous memory value and no pressure", got)
	}
}

func mustSealer(t testing.TB, name string, keys ...[]byte) *sealer {
	t.Helper()
	s, err := newSealer(name, 1, keys)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func allKnown(string) bool { return true }

var otherKey = []byte("another key of thirty-two bytes!")

func TestDecryptRejectsModifiedDatagram(t *testing.T) {
	a, b, outsider := mustSealer(t, "a", testKey), mustSealer(t, "b", testKey), mustSealer(t, "b", otherKey)
	sealed := a.encrypt(nil, []byte("\x01hello"))
	h, plain, err := b.decrypt(sealed, nil, allKnown)
	if err != nil || string(plain) != "\x01hello" || string(h.name) != "a" || h.incarnation != 1 || h.seq != 1 {
		t.Fatalf("decrypt() = %+v, %q, %v, want the header and plaintext that a encrypted", h, plain, err)
	}
	if _, _, err := outsider.decrypt(sealed, nil, allKnown); err == nil {
		t.Error("decrypted with the wrong key")
	}
	if _, _, err := b.decrypt(sealed, nil, func(string) bool { return false }); err != nil {
		t.Error("a cached sender was checked again")
	}
	if _, _, err := mustSealer(t, "c", testKey).decrypt(sealed, nil, func(string) bool { return false }); err == nil {
		t.Error("decrypted a datagram from an unknown sender")
	}
	for i := range sealed {
		for _, bit := range []byte{1, 128} {
			bad := bytes.Clone(sealed)
			bad[i] ^= bit
			if _, _, err := b.decrypt(bad, nil, allKnown); err == nil {
				t.Errorf("decrypted with byte %d modified", i)
			}
		}
	}
	for n := range sealed {
		if _, _, err := b.decrypt(sealed[:n], nil, allKnown); err == nil {
			t.Errorf("decrypted when truncated to %d bytes", n)
		}
	}
}

func TestSealerKeyRotation(t *testing.T) {
	a, b := mustSealer(t, "a", testKey), mustSealer(t, "b", testKey)
	checkBothWays := func(when string) {
		t.Helper()
		for _, way := range [][2]*sealer{{a, b}, {b, a}} {
			if _, _, err := way[1].decrypt(way[0].encrypt(nil, []byte{kindHeartbeat}), nil, allKnown); err != nil {
				t.Errorf("%s: %s cannot decrypt datagrams from %s", when, way[1].name, way[0].name)
			}
		}
	}
	for _, round := range [][][]byte{{testKey, otherKey}, {otherKey, testKey}, {otherKey}} {
		_ = a.setKeys(round)
		checkBothWays("mid-rotation")
		_ = b.setKeys(round)
		checkBothWays("after a rotation step")
	}
	if _, _, err := a.decrypt(mustSealer(t, "c", testKey).encrypt(nil, []byte{kindHeartbeat}), nil, allKnown); err == nil {
		t.Error("the old key is still accepted")
	}
	if err := a.setKeys([][]byte{[]byte("short")}); err == nil {
		t.Error("accepted a five-byte key")
	}
	checkBothWays("after a rejected key")
}

func TestHeartbeatDoesNotAllocate(t *testing.T) {
	a, b := mustSealer(t, "a", testKey), mustSealer(t, "b", testKey)
	var out, plain, scratch []byte
	heartbeatOnce := func() {
		plain = appendHeartbeat(plain[:0], heartbeat{view: 1})
		out = a.encrypt(out[:0], plain)
		_, body, err := b.decrypt(out, scratch[:0], allKnown)
		if err != nil {
			t.Fatal(err)
		}
		scratch = body[:0]
	}
	heartbeatOnce()
	if n := testing.AllocsPerRun(100, heartbeatOnce); n > 0 {
		t.Errorf("got %v allocations to encrypt and decrypt a heartbeat, want 0", n)
	}
}

func BenchmarkHeartbeat(b *testing.B) {
	from, to := mustSealer(b, "a", testKey), mustSealer(b, "b", testKey)
	var out, scratch []byte
	plain := appendHeartbeat(nil, heartbeat{view: 1})
	b.ReportAllocs()
	for b.Loop() {
		out = from.encrypt(out[:0], plain)
		_, body, _ := to.decrypt(out, scratch[:0], allKnown)
		scratch = body[:0]
	}
}

func FuzzDatagrams(f *testing.F) {
	s := mustSealer(f, "a", testKey)
	f.Add(appendHeartbeat(nil, heartbeat{view: 3, farewell: true}))
	f.Add(appendPing(nil, ping{1, 2}))
	f.Add(appendPong(nil, pong{1}))
	f.Add(append([]byte{kindClaim}, appendClaim(nil, claim{observer: "a", node: "b", kind: claimGone, sig: []byte("x")})...))
	f.Add(s.encrypt(nil, []byte{kindLeave}))
	f.Add(appendHint(nil, hint{name: "a", incarnation: 1, seq: 2, data: []byte("blobs")}))
	f.Fuzz(func(t *testing.T, data []byte) {
		// Use data both as a raw datagram and as plaintext from a key holder.
		_, _, _ = s.decrypt(data, nil, allKnown)
		if len(data) > 0 && len(data) < 900 {
			if _, plain, err := s.decrypt(s.encrypt(nil, data), nil, allKnown); err != nil || !bytes.Equal(plain, data) {
				t.Fatalf("encrypted %q, decrypted %q (%v)", data, plain, err)
			}
			_, _ = parseHeartbeat(data[1:])
			_, _ = parsePing(data[1:])
			_, _ = parsePong(data[1:])
		}
		c, signed, err := parseClaim(data)
		if err == nil && !bytes.Equal(append(appendClaim(nil, c), c.sig...), data) {
			t.Fatalf("claim %+v does not round-trip", c)
		}
		if err == nil && len(signed)+len(c.sig) != len(data) {
			t.Fatal("part of the claim is not covered by the signature")
		}
		if h, err := parseHint(data); err == nil && !bytes.Equal(appendHint(nil, h), data) {
			t.Fatalf("hint %+v does not round-trip", h)
		}
		if _, err := parseHint(data); err == nil {
			if _, _, err := parseClaim(data); err == nil {
				t.Fatal("older builds would parse this hint as a claim")
			}
		}
		if m, err := parseMeta(data); err == nil {
			if again, err := parseMeta(appendMeta(nil, m)); err != nil || again != m {
				t.Fatalf("meta %+v became %+v (%v)", m, again, err)
			}
		}
		_, _ = readMessage(bytes.NewReader(data), [][]byte{testKey}, 3)
		_ = plausible(data)
	})
}

func TestClaimsRequireTwoObservers(t *testing.T) {
	ring := NewRing(names(12), nil)
	observers := ring.Observers("n1")
	var outsider string
	for _, n := range names(12) {
		if n != "n1" && !slices.Contains(observers, n) {
			outsider = n
		}
	}
	now := nowForTests
	newClaim := func(seq uint64, observer string, kind claimKind) claim {
		return claim{observer: observer, incarnation: 1, seq: seq, node: "n1", nodeIncarnation: 5, kind: kind}
	}
	tests := map[string]struct {
		sent []claim
		want claimKind
	}{
		"one":                     {[]claim{newClaim(1, observers[0], claimSilent)}, claimCleared},
		"one, twice":              {[]claim{newClaim(1, observers[0], claimSilent), newClaim(2, observers[0], claimSilent)}, claimCleared},
		"two":                     {[]claim{newClaim(1, observers[0], claimSilent), newClaim(1, observers[1], claimSilent)}, claimSilent},
		"one and a non-observer":  {[]claim{newClaim(1, observers[0], claimSilent), newClaim(1, outsider, claimSilent)}, claimCleared},
		"one and the node itself": {[]claim{newClaim(1, observers[0], claimSilent), newClaim(1, "n1", claimSilent)}, claimCleared},
		"two, one retracted":      {[]claim{newClaim(1, observers[0], claimSilent), newClaim(1, observers[1], claimSilent), newClaim(2, observers[1], claimCleared)}, claimCleared},
		"retracted, then replayed": {
			[]claim{newClaim(1, observers[0], claimSilent), newClaim(2, observers[1], claimCleared), newClaim(1, observers[1], claimSilent)}, claimCleared,
		},
		"the kernel answers both": {[]claim{newClaim(1, observers[0], claimGone), newClaim(1, observers[1], claimGone)}, claimGone},
		"the kernel answers one":  {[]claim{newClaim(1, observers[0], claimGone), newClaim(1, observers[1], claimSilent)}, claimGone},
		"the kernel answers one of three": {
			[]claim{newClaim(1, observers[0], claimGone), newClaim(1, observers[1], claimSilent), newClaim(1, observers[2], claimSilent)}, claimSilent,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			table := newClaims()
			for _, c := range tt.sent {
				if table.isNew(c, ring) {
					table.put(now, c)
				}
			}
			if got := table.quorumClaim(now, "n1", 5); got != tt.want {
				t.Errorf("quorumClaim() = %v, want %v", got, tt.want)
			}
			if got := table.quorumClaim(now, "n1", 6); got != claimCleared {
				t.Errorf("next incarnation: got %v, want claimCleared", got)
			}
			if got := table.quorumClaim(now.Add(claimTTL), "n1", 5); got != claimCleared {
				t.Errorf("after expiry: got %v, want claimCleared", got)
			}

			table.prune(now.Add(claimTTL), ring)
			if len(table.by) > 0 {
				t.Errorf("got %d claims after prune, want 0", len(table.by))
			}
		})
	}
}

// message encrypts plain the way memberlist encrypts its streams.
func message(version byte, plain string) []byte {
	length := sealHead + len(plain) + tagSize
	head := binary.BigEndian.AppendUint32([]byte{streamSealed}, uint32(length))
	block, _ := aes.NewCipher(testKey)
	aead, _ := cipher.NewGCM(block)
	nonce := make([]byte, 12)
	return append(append(bytes.Clone(head), append([]byte{version}, nonce...)...), aead.Seal(nil, nonce, []byte(plain), head)...)
}

func TestReadMessageRejectsMalformedStreams(t *testing.T) {
	header := func(nodes string) string { return "\x06\x83\xa4Join\xc3\xa5Nodes" + nodes + "\xacUserStateLen\x00" }
	member := strings.Repeat("x", 60)
	huge := message(1, header("\x01")+member)
	copy(huge[1:], "\x01\x00\x00\x00")
	tests := map[string]struct {
		data []byte
		ok   bool
	}{
		"ping":                    {message(1, "\x00..."), true},
		"exchange of two members": {message(1, header("\x02")+member+member), true},
		"member count too large":  {message(1, header("\xce\x00\x0f\xff\xff")+member), false},
		"negative member count":   {message(1, header("\xd3\xff\xff\xff\xff\xff\xff\xff\xff")+member), false},
		"user state":              {message(1, "\x06\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen\xce\x01\x00\x00\x00"+member), false},
		"fields out of order":     {message(1, "\x06\x83\xa5Nodes\x00\xa4Join\xc2\xacUserStateLen\x00"), false},
		"user message":            {message(1, "\x08..."), false},
		"compressed":              {message(1, "\x09..."), false},
		"padded":                  {message(0, "\x00..."), false},
		"empty":                   {message(1, ""), false},
		"plain":                   {[]byte(header("\x01") + member), false},
		"labelled":                {append([]byte{244, 1, 'x'}, message(1, "\x00...")...), false},
		"16 MB length":            {huge, false},
		"truncated":               {message(1, header("\x01")+member)[:40], false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			got, err := readMessage(bytes.NewReader(tt.data), [][]byte{otherKey, testKey}, 3)
			if (err == nil) != tt.ok || tt.ok && !bytes.Equal(got, tt.data) {
				t.Errorf("readMessage() error = %v, want success = %v, with the input unchanged", err, tt.ok)
			}
		})
	}
}

func TestMemberlistLogger(t *testing.T) {
	var out strings.Builder
	logger := newMemberlistLogger(testLogger(&out))
	logger.Printf("[ERR] memberlist: Failed to send %s", "x")
	logger.Printf("[DEBUG] memberlist: noise")
	if got := out.String(); !strings.Contains(got, `level=WARN msg="memberlist message" text="Failed to send x"`) || strings.Contains(got, "noise") {
		t.Errorf("logged %q, want the error as a warning and no debug message", got)
	}
}
