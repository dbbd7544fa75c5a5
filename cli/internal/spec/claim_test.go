package spec

import "testing"

func TestClaimBytes(t *testing.T) {
	t.Parallel()
	for size, want := range map[string]int64{"10Gi": 10 << 30, "1.5Ki": 1536, "5G": 5e9, "2k": 2000, "77": 77, "0": 0, "5GB": 0, "-1": 0, "99999999Pi": 0} {
		if got, ok := ClaimBytes(size); got != want || ok != (want > 0) {
			t.Errorf("ClaimBytes(%q) = %d, %t; want %d", size, got, ok, want)
		}
	}
}
