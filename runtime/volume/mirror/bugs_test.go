package mirror_test

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A bug is a deliberate defect that the simulation must find. It replaces text that occurs exactly
// once in a file. In the new text, BUG is true if the bug is enabled; otherwise the code must behave
// as before. All bugs are compiled into one test binary.
type bug struct{ name, file, old, planted string }

var bugs = []bug{
	{"a flush does not wait for a mirror", "write.go", "peer.flushed < target && waitFor(peer)", "!BUG && peer.flushed < target && waitFor(peer)"},
	{"a flush does not sync the primary", "write.go", "	err := p.image.sync()\n", "	var err error\n	if !BUG {\n		err = p.image.sync()\n	}\n"},
	{"a mirror acknowledges a flush without a sync", "receiver.go", "func (r *receiver) handleFlush(f frame) (frame, error) {\n	r.unreported = 0\n", "func (r *receiver) handleFlush(f frame) (frame, error) {\n	r.unreported = 0\n	if BUG {\n		return flushedFrame(f.sequence()), nil\n	}\n"},
	{"a failed sync is ignored", "image.go", "	return img.failOn(img.syncErr)\n", "	if BUG {\n		img.syncErr = nil\n	}\n	return img.failOn(img.syncErr)\n"},
	{"a new primary does not wait for the lease", "primary.go", "if !sleep(p.ctx, leaseLeft)", "if !BUG && !sleep(p.ctx, leaseLeft)"},
	{"a primary that has served once never waits again", "meta.go", "	return m.Served != \"\" && ", "	return BUG && m.Served != \"\" || m.Served != \"\" && "},
	{"a move ignores the leases of earlier epochs", "grants.go", "	if !record.Formatted {", "	if BUG && record.Released || !record.Formatted {"},
	{"each appointed primary passes for the first", "grants.go", "	if record.Epoch == 1 {", "	if BUG && record.Term == \"\" || record.Epoch == 1 {"},
	{"the Pods need only the last mirror's lease", "steer.go", "		if peer.required() {\n", "		if peer.required() {\n			if BUG {\n				leaseUntil = Forever\n			}\n"},
	{"a bit is not durable before the write", "image.go", "	return img.saveBitmapBytes(byteOf(first), ", "	if BUG {\n		_, _ = img.bits.WriteAt(img.dirty, 0)\n		return nil\n	}\n	return img.saveBitmapBytes(byteOf(first), "},
	{"the bitmap is cleared without a flush", "checkpoint.go", "	if err := p.flush(stillConnected); err != nil {", "	if !BUG && p.flush(stillConnected) != nil {"},
	{"the bitmap is cleared while a member is absent", "checkpoint.go", "		if !peer.hasSynced() {\n", "		if !peer.hasSynced() {\n			if BUG {\n				continue\n			}\n"},
	{"a resync ignores the mirror's bitmap", "resync.go", "	p.image.writing.Lock()\n	dirty := ", "	if BUG {\n		answer.Dirty = nil\n	}\n	p.image.writing.Lock()\n	dirty := "},
	{"flushes do not wait for a join that is in doubt", "peer.go", "peer.joining && !peer.primary.record.After(peer.proposed)", "!BUG && peer.joining && !peer.primary.record.After(peer.proposed)"},
	{"a mirror accepts an old epoch", "secondary.go", "	return sec.is(self, ", "	return BUG && self == sec.self && record.Primary != self && record.Primary != sec.record.Primary || sec.is(self, "},
	{"the device opens before the copies are reconciled", "primary.go", "	if err := p.flush((*peer).required); err != nil {\n", "	if BUG {\n		p.changeState(func() { p.written = 0 })\n	}\n	if err := p.flush((*peer).required); err != nil {\n"},
	{"a Blank copy leads", "copy.go", "case mayLead(", "case BUG || mayLead("},
	{"a truncated image is not detected", "image.go", "	if dataLost {\n", "	if BUG && dataLost {\n		return img.file.Reserve(meta.Size)\n	}\n	if dataLost {\n"},
	{"a restored primary is not detected", "connect.go", "	if !answer.Blank && isRolledBack(", "	if !BUG && !answer.Blank && isRolledBack("},

	{"a Restored copy leads", "copy.go", "|| img.meta.Load().Restored {", "|| !BUG && img.meta.Load().Restored {"},
	{"a Restored copy keeps its bitmap", "restored.go", "	return img.saveBitmap(fullBitmap(", "	if BUG {\n		return nil\n	}\n	return img.saveBitmap(fullBitmap("},
	{"a Restored copy grows with clean regions", "image.go", "meta.Blank || meta.Restored {", "meta.Blank || !BUG && meta.Restored {"},
	{"a start is recognized by its epoch alone", "restored.go", "	return started != m.Claimed", "	return started != m.Claimed && (!BUG || started.Epoch > m.Claimed.Epoch)"},
	{"each process has its own start", "restored.go", "claimed.Epoch == epoch {", "!BUG && claimed.Epoch == epoch {"},
	{"the stored record does not cover a start", "restored.go", "started.Epoch <= m.Record.Epoch {", "started.Epoch <= m.Record.Epoch && (!BUG || started.Epoch == 0) {"},
	{"a scrub takes no snapshot", "scrub.go", "	if readable {", "	if !BUG && readable {"},
	{"a scrub ignores the lack of room", "scrub.go", `if refusal != "" {`, `if !BUG && refusal != "" {`},
	{"a scrub takes a snapshot for each region", "scrub.go", "	if exists && ", "	if !BUG && exists && "},

	{"a write does not wait for the undo file", "undo/image.go", "if durable && !s.overlapsHeld(off, n)", "if (BUG || durable) && !s.overlapsHeld(off, n)"},
	{"the undo file is not synced", "undo/file.go", "	if f.synced == f.count {\n", "	if BUG {\n		f.synced = f.count\n	}\n	if f.synced == f.count {\n"},
	{"zeroing saves nothing", "undo/image.go", "	// Holes stay as they are", "	if BUG && !s.overlapsHeld(off, n) {\n		return s.cfg.Image.Zero(off, n)\n	}\n	// Holes stay as they are"},
	{"a sync skips the held writes", "undo/image.go", "len(s.held) > 0 || s.err != nil", "!BUG && len(s.held) > 0 || s.err != nil"},
	{"a deleted snapshot's blocks are not inherited", "undo/store.go", "	older.files = slices.Concat(older.files, s.snapshots[i].files)\n", "	if !BUG {\n		older.files = slices.Concat(older.files, s.snapshots[i].files)\n	}\n"},
	{"a merge is not synced", "undo/merge.go", "	syncErr := s.syncFile(i)\n", "	if BUG {\n		return true, copyErr\n	}\n	syncErr := s.syncFile(i)\n"},
	{"a missing record passes for a torn write", "undo/file.go", "		if mustExist {\n", "		if !BUG && mustExist {\n"},
	{"a saved block is not verified", "undo/file.go", "if checksum(content) != r.sum", "if !BUG && checksum(content) != r.sum"},
	{"records that the header does not count are ignored", "undo/file.go", "		loaded, err := f.loadNext(", "		if BUG && !mustExist {\n			break\n		}\n		loaded, err := f.loadNext("},
	{"a torn record is accepted", "undo/file.go", "	if verifyContent {\n", "	if !BUG && verifyContent {\n"},
	{"a received file is spliced into the chain", "undo/insert.go", "shielded := i > 0 &&", "shielded := !BUG && i > 0 &&"},
	{"an insertion ignores the snapshots up to its base", "undo/insert.go", "		if !ok {\n", "		if BUG || !ok {\n"},
	{"the base overwrites a received block", "undo/insert.go", "		in.local.remove(block)\n", "		if !BUG {\n			in.local.remove(block)\n		}\n"},
	{"a received file is not synced", "undo/insert.go", "	if f.synced == f.count {\n", "	if BUG || f.synced == f.count {\n"},
	{"a delta has only its snapshot's own blocks", "undo/delta.go", "	info := s.snapshots[from].info\n", "	if BUG {\n		to = from + 1\n	}\n	info := s.snapshots[from].info\n"},
	{"a base is cut at two instants", "transfer.go", "	return p.image.takeSnapshot(info)\n", "	if BUG {\n		p.image.writing.Unlock()\n		time.Sleep(50 * time.Millisecond)\n		p.image.writing.Lock()\n	}\n	return p.image.takeSnapshot(info)\n"},
	{"a primary receives no snapshots", "transferplan.go", "		t.toPrimary = true\n", "		if BUG {\n			break\n		}\n		t.toPrimary = true\n"},
	{"a mirror is not marked during a revert", "revert.go", "	if !marked && !s.synced {", "	if BUG || !marked && !s.synced {"},
	{"a batch is not durable before it changes", "undo/revert.go", "	return s.release()\n", "	if BUG && len(s.snapshots) > 0 {\n		s.newestFile().synced = s.newestFile().count\n	}\n	return s.release()\n"},
	{"a revert zeroes a block that a newer snapshot has empty", "undo/changes.go", "			changed[page] |= mask\n", "			changed[page] |= mask\n			if BUG {\n				mask = 0\n			}\n"},
	{"a revert misses data that starts within a block", "undo/changes.go", "c.start < off+BlockSize", "c.start <= off || !BUG && c.start < off+BlockSize"},
	{"a revert joins blocks that are not adjacent", "revertbatch.go", "if off != chg.off+chg.n ||", "if !BUG && off != chg.off+chg.n ||"},
	{"a mirror keeps the mark of a revert", "resync.go", "			s.peer.status.Total = 0\n			s.sendMark()\n", "			s.peer.status.Total = 0\n			if !BUG {\n				s.sendMark()\n			}\n"},
	{"the mark is cleared before the data is durable", "revert.go", "	if err := d.flushRequired(); err != nil {", "	if BUG {\n	} else if err := d.flushRequired(); err != nil {"},

	{"a thin copy is reserved", "reservation.go", "img.isThin() || meta.Unreserved", "!BUG && img.isThin() || meta.Unreserved"},
	{"a thin copy takes zeroed space for allocated", "image.go", "		img.space.units.remove(chg.off, chg.off+chg.n)\n", "		if !BUG {\n			img.space.units.remove(chg.off, chg.off+chg.n)\n		}\n"},
	{"a thin copy takes a partial unit for allocated", "thin.go", "			img.space.units.add(unitEnd(off), unitStart(hole))\n", "			if BUG {\n				img.space.units.add(off, hole)\n			}\n			img.space.units.add(unitEnd(off), unitStart(hole))\n"},
	{"a thin primary fails a write without room", "thin.go", "if !errors.Is(err, errFull) {", "if BUG || !errors.Is(err, errFull) {"},
	{"a thin mirror skips a write without room", "receiver.go", "	if err := r.image.allocate(chg); err != nil {\n", "	if err := r.image.allocate(chg); err != nil {\n		if BUG {\n			return nil\n		}\n"},
	{"a thin copy stays Full", "thin.go", "if !img.hasMinRoom() {", "if BUG || !img.hasMinRoom() {"},

	{"a write leaves its region sealed on the disk", "sums/seals.go", "range slices.Compact(indexes) {\n", "range slices.Compact(indexes) {\n		if BUG {\n			break\n		}\n"},
	{"a page is sealed without a sync", "sums/flush.go", "	if file == nil {", "	if BUG || file == nil {"},
	{"a damaged page is trusted", "sums/sums.go", "	if check != xxh3", "	if !BUG && check != xxh3"},
	{"damaged seals are trusted", "sums/seals.go", "		if binary.LittleEndian.Uint32(", "		if BUG || binary.LittleEndian.Uint32("},
	{"zeroing keeps the old sums", "integrity.go", "	case start >= end:", "	case start >= end, BUG && chg.data == nil:"},
	{"a partial write keeps the old sum", "integrity.go", "		if want == sums.Unknown {", "		if BUG || want == sums.Unknown {"},
	{"a rewritten block stays in the report", "integrity.go", "	if len(affected) == 0 {", "	if BUG || len(affected) == 0 {"},
	{"the report is not stored", "verify.go", "	body, err := report.Encode()\n	if err != nil {", "	body, err := report.Encode()\n	if BUG || err != nil {"},
	{"a scrub reads the cache", "checksum.go", "	if fromDisk {", "	if !BUG && fromDisk {"},
	{"a primary is not repaired", "repair.go", "if peer.inSync && peer.stream != nil {", "if !BUG && peer.inSync && peer.stream != nil {"},
	{"a mirror is not repaired", "repair.go", "		if len(f.data) == 0 {", "		if BUG || len(f.data) == 0 {"},
}

// roomBugs need several volumes or much data, so room_test.go and clone_test.go must find them.
var roomBugs = []bug{
	{"a pool ignores the ranks", "pool.go", "		return cmp.Or(cmp.Compare(a.rank", "		if BUG {\n			a.rank = b.rank\n		}\n		return cmp.Or(cmp.Compare(a.rank"},
	{"growth spares nothing", "pool.go", "return time.Now().Before(", "return !BUG && time.Now().Before("},
	{"a preview drops the snapshots of others", "pool.go", "if user.policy().Preview {", "if !BUG && user.policy().Preview {"},
	{"a snapshot yields to other volumes", "pool.go", "if user == img &&", "if (BUG || user == img) &&"},
	{"growth does not wait for a merge", "pool.go", "if planned < n &&", "if !BUG && planned < n &&"},
	{"an empty snapshot is dropped", "pool.go", "if next.bytes >= minGain {", "if BUG || next.bytes >= minGain {"},
	{"overwrites ignore other volumes", "room.go", "if img.untilMarginCheck > 0 {", "if BUG || img.untilMarginCheck > 0 {"},
	{"a merge starts too early", "room.go", "&& free < needed+margin", "&& (BUG || free < needed+margin)"},
	{"the room of a stale mirror counts", "capacity.go", "if peer.inSync {", "if BUG || peer.inSync {"},
	{"untrimmed data gives no advance", "capacity.go", "|| untrimmed == 0 {", "|| BUG || untrimmed == 0 {"},
	{"a clone takes production's room", "clone.go", "if err == nil && room < minRoom {", "if !BUG && err == nil && room < minRoom {"},
	{"a clone never yields", "clone.go", "if p.source.pool.production", "if !BUG && p.source.pool.production"},
	{"a clone yields to previews", "clone.go", "if img.policy().Preview {", "if !BUG && img.policy().Preview {"},
	{"a clone is not synced", "clone.go", "	return p.file.Sync()", "	if BUG {\n		return nil\n	}\n	return p.file.Sync()"},
	{"a clone misses new holes", "undo/copy.go", "range changed {", "range changed {\n		if BUG {\n			break\n		}"},
}

// sumBugs need damage at one step of a sequence, so damage_test.go must find them.
var sumBugs = []bug{
	{"a dirty region is not unsealed", "image.go", "&& !img.sums.IsSealed(first) {", "&& (BUG || !img.sums.IsSealed(first)) {"},
	{"sums are sealed before their data is durable", "sums/flush.go", "	if t.cfg.SyncImage() != nil {", "	if !BUG && t.cfg.SyncImage() != nil {"},
	{"an orderly stop loses the latest sums", "sums/flush.go", "	if seal {", "	if !BUG && seal {"},
	{"a trim of a hole never unseals", "image.go", "&& !img.sums.ExpectsData(chg.off, end) {", "&& (BUG || !img.sums.ExpectsData(chg.off, end)) {"},
	{"an older process leaves the sums", "undo/catalog.go", "&& !used[name] {", "&& !used[name] && !BUG {"},
	{"the mark of an older process is ignored", "integrity.go", "intact := meta.Summed &&", "intact := (BUG || meta.Summed) &&"},
	{"a partial write blesses damage", "integrity.go", "		if found == want {", "		if BUG || found == want {"},
	{"saved blocks are checked against live sums", "snapshotreader.go", "		if saved[at/undo.BlockSize] {", "		if !BUG && saved[at/undo.BlockSize] {"},
	{"a hold forgets known damage", "snapshotreader.go", "		if sums.Of(content) == b.Found {", "		if !BUG && sums.Of(content) == b.Found {"},
	{"a stale mirror repairs the primary", "repair.go", "	return streams\n", "	for _, peer := range p.peers {\n		if BUG && peer.stream != nil {\n			streams = append(streams, peer.stream)\n		}\n	}\n	return streams\n"},
	{"a repair keeps nothing", "repair.go", "	file, err := img.disk.Open(replacedFile)\n", "	if BUG {\n		return nil\n	}\n	file, err := img.disk.Open(replacedFile)\n"},
	{"backups skip a repaired block", "repair.go", "	img.recordChange(chg) //", "	if !BUG {\n		img.recordChange(chg)\n	} //"},
	{"a resync sends damage as a write", "compare.go", "	for _, b := range damaged {\n", "	for _, b := range damaged {\n		if BUG {\n			break\n		}\n"},
	{"a mirror replaces its good block", "examine.go", "	case found == want, stored == want:", "	case !BUG && found == want, !BUG && stored == want:"},
	{"differing blocks get sums", "examine.go", "		if !equal || ", "		if !BUG && !equal || "},
	{"a degraded volume adopts its content", "localscrub.go", "	if err != nil || !adopt {", "	if err != nil || !BUG && !adopt {"},
	{"a single copy is not scrubbed", "localscrub.go", "	due := since >= scrubInterval ||", "	due := !BUG && since >= scrubInterval ||"},
	{"a primary without sums overwrites a verified block", "scrub.go", "		if contradicts && ", "		if !BUG && contradicts && "},
	{"damage starts no scrub", "localscrub.go", "	if img.closed || ", "	if BUG || img.closed || "},
	{"a revert writes saved damage", "revertdamage.go", "		if !b.IsDamaged() || ", "		if BUG || !b.IsDamaged() || "},
}

const bugVariable = "SKEIN_PLANTED_BUG"

// plantAll returns the changed and added files by name.
func plantAll(t *testing.T) map[string]string {
	t.Helper()
	const declaration = "package %s\nimport \"os\"\nvar plantedBug = os.Getenv(%q)\n"
	files := map[string]string{
		"planted.go":      fmt.Sprintf(declaration, "mirror", bugVariable),
		"undo/planted.go": fmt.Sprintf(declaration, "undo", bugVariable),
		"sums/planted.go": fmt.Sprintf(declaration, "sums", bugVariable),
	}
	for _, b := range slices.Concat(bugs, roomBugs, sumBugs) {
		if files[b.file] == "" {
			data, err := os.ReadFile(b.file)
			must(t, err)
			files[b.file] = string(data)
		}
		if n := strings.Count(files[b.file], b.old); n != 1 {
			t.Fatalf("plant %q: %q occurs %d times in %s, want once", b.name, b.old, n, b.file)
		}
		files[b.file] = strings.Replace(files[b.file], b.old, strings.ReplaceAll(b.planted, "BUG", fmt.Sprintf("(plantedBug == %q)", b.name)), 1)
	}
	return files
}

func TestPlantedBugsStillApply(t *testing.T) {
	t.Parallel()
	plantAll(t)
}

var (
	plantFlag = flag.Bool("plant", false, "build the simulation with the planted bugs and check that it finds each")
	violation = regexp.MustCompile(`violation: .*`)
)

// TestPlantedBugsAreFound runs only with -plant, as in "make sim-bugs".
func TestPlantedBugsAreFound(t *testing.T) {
	t.Parallel()
	if !*plantFlag {
		t.Skip("needs -plant")
	}
	dir := t.TempDir()
	replace := map[string]string{}
	for name, text := range plantAll(t) {
		path, err := filepath.Abs(name)
		replace[path] = filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		must(t, err, os.WriteFile(replace[path], []byte(text), 0o600))
	}
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "simulation")
	body, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err, os.WriteFile(overlay, body, 0o600))
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-trimpath", "-overlay", overlay, "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("build with planted bugs: %v\n%s", err, out)
	}
	simulate := func(t *testing.T, bug string, seed int) ([]byte, error) {
		cmd := exec.CommandContext(t.Context(), program, "-test.run=^TestSimulation$", "-test.timeout=1m", fmt.Sprint("-seed=", seed))
		cmd.Env = append(cmd.Environ(), bugVariable+"="+bug)
		return cmd.CombinedOutput()
	}
	if out, err := simulate(t, "", 1); err != nil {
		t.Fatalf("seed 1 fails with no bug enabled: %v\n%s", err, out)
	}
	findInScenarios := func(group, tests string, bugs []bug) {
		for _, b := range bugs {
			t.Run(group+"/"+b.name, func(t *testing.T) {
				t.Parallel()
				cmd := exec.CommandContext(t.Context(), program, "-test.run="+tests, "-test.failfast", "-test.timeout=1m")
				cmd.Env = append(cmd.Environ(), bugVariable+"="+b.name)
				if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), "--- FAIL: Test") {
					t.Errorf("no test has found the bug: %v\n%s", err, out)
				}
			})
		}
	}
	findInScenarios("room", "^Test(Room|Clone)", roomBugs)
	findInScenarios("sums", "^TestSums", sumBugs)
	for _, b := range bugs {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			for seed := 1; seed <= 600; seed++ {
				out, err := simulate(t, b.name, seed)
				if _, exited := errors.AsType[*exec.ExitError](err); exited && violation.Match(out) {
					t.Logf("found by seed %d: %.200s", seed, violation.Find(out))
					return
				} else if err != nil {
					t.Fatalf("seed %d failed without a violation: %v\n%s", seed, err, out)
				}
			}
			t.Error("no seed found the bug")
		})
	}
}
