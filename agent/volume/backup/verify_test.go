package backup

import (
	"slices"
	"strings"
	"testing"
)

func TestKeylessVerificationKeepsDamageFoundWithTheKey(t *testing.T) {
	t.Parallel()
	t.Run("packs", func(t *testing.T) {
		w := newFixture(t)
		w.target.Recipients = []string{chainIdentity(t).Recipient().String()}
		w.mustStore(t, first)
		pack := w.keys(t, packPattern)[0]
		w.mustStore(t, second)
		testKeylessVerification(t, w, second, second, pack)
	})
	t.Run("chain", func(t *testing.T) {
		w := newFixture(t)
		w.loadChain(t, "recipient")
		testKeylessVerification(t, w, chainFull, chainChanges, `-full\.tar\.zst\.age$`)
	})
}

// testKeylessVerification marks one backup, and verifies last, which needs the given object.
func testKeylessVerification(t *testing.T, w *fixture, marked, last, object string) {
	const reason = "cannot be restored: checksum mismatch for f"
	dir := must(w.backups.open(w.target))
	if err := dir.mark(t.Context(), &damageError{backup: find(must(dir.list(t.Context())), marked), reason: reason}); err != nil {
		t.Fatal(err)
	}
	checkStillDamaged := func(when string) {
		t.Helper()
		if out := w.verify(t, last); !strings.Contains(out.GetProblem(), reason) {
			t.Errorf("%s: Verify() without the key = %v, want the earlier damage", when, out)
		}
		if good := w.good(t, w.target); slices.Contains(good, last) {
			t.Errorf("%s: %q are listed as good", when, good)
		}
	}
	checkStillDamaged("at first")

	w.rewrite(t, object, flipped)
	if out := w.verify(t, last); !strings.Contains(out.GetProblem(), checksumMismatch) {
		t.Errorf("Verify() of a changed archive = %v, want a checksum mismatch", out)
	}
	w.rewrite(t, object, flipped)
	checkStillDamaged("after other damage was repaired")

	w.target.Identity = chainIdentity(t).String()
	if out := w.verify(t, last); out.GetProblem() != "" || len(w.good(t, w.target)) != 2 {
		t.Errorf("Verify() with the key = %v, want it to clear the mark", out)
	}
}
