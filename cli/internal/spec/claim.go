package spec

import (
	"math"
	"strconv"
	"strings"
)

// DefaultClaimSize is the size that a claim requests if the user gives none.
const DefaultClaimSize = "10Gi"

// ClaimBytes returns the number of bytes in a size such as 10Gi or 500M. ok is false for other forms.
func ClaimBytes(size string) (bytes int64, ok bool) {
	m := claimSizePattern().FindStringSubmatch(size)
	if m == nil {
		return 0, false
	}
	unit := m[2]
	n, err := strconv.ParseFloat(strings.TrimSuffix(size, unit), 64)
	if unit != "" {
		base := 1000.0
		if strings.HasSuffix(unit, "i") {
			base = 1024
		}
		n *= math.Pow(base, float64(strings.Index("KMGTP", strings.ToUpper(unit[:1]))+1))
	}
	if err != nil || n < 1 || n >= math.MaxInt64 {
		return 0, false
	}
	return int64(n), true
}
