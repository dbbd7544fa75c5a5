package backup

import (
	"strings"
	"testing"

	"filippo.io/age"
)

func TestKeylessVerificationKeepsDamageFoundWithTheKey(t *testing.T) {
	t.Parallel()
	key := must(age.GenerateX25519Identity())
	w := newChainFixture(t)
	w.target.Recipients = []string{key.Recipient().String()}
	w.mustStore(t, first)
	w.mustStore(t, second)

	const reason = "cannot be restored: checksum mismatch for f"
	dir := must(w.backups.open(w.target))
	if err := dir.mark(t.Context(), &damageError{backup: find(must(dir.list(t.Context())), first), reason: reason}); err != nil {
		t.Fatal(err)
	}
	checkStillDamaged := func(when string) {
		t.Helper()
		if out := w.verify(t, second); !strings.Contains(out.GetProblem(), reason) {
			t.Errorf("%s: Verify() without the key = %v, want the earlier damage", when, out)
		}
		if good := w.good(t, w.target); len(good) > 0 {
			t.Errorf("%s: %q are listed as good", when, good)
		}
	}
	checkStillDamaged("at first")

	w.rewrite(t, first, archiveSuffix, flipped)
	if out := w.verify(t, second); !strings.Contains(out.GetProblem(), checksumMismatch) {
		t.Errorf("Verify() of a changed archive = %v, want a checksum mismatch", out)
	}
	w.rewrite(t, first, archiveSuffix, flipped)
	checkStillDamaged("after other damage was repaired")

	w.target.Identity = key.String()
	if out := w.verify(t, second); out.GetProblem() != "" || len(w.good(t, w.target)) != 2 {
		t.Errorf("Verify() with the key = %v, want it to clear the mark", out)
	}
}
