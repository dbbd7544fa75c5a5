package bytesize

import (
	"math"
	"testing"
)

func TestFormats(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		format func(int64) string
		want   map[int64]string
	}{
		"Decimal": {Decimal, map[int64]string{
			0: "0B", 999: "999B", 1000: "1kB", 999_949: "999.9kB", 999_950: "1MB", 45_200_000: "45.2MB", 1 << 62: "4.6EB",
		}},
		"Binary": {Binary, map[int64]string{
			-5: "-5", 0: "0", 1023: "1023", 1024: "1Ki", 1<<20 - 1: "1Mi", 5 << 19: "2.5Mi", 7779 << 20: "7.6Gi",
			10<<30 + 5: "10Gi", 123456789012: "115Gi", math.MaxInt64: "8Ei",
		}},
		"BinaryWithUnit": {BinaryWithUnit, map[int64]string{0: "0B", 13: "13B", 2048: "2Ki", 3 << 29: "1.5Gi"}},
		"BinaryFloor": {BinaryFloor, map[int64]string{
			-5: "-5", 1023: "1023", 1024: "1Ki", 1<<20 - 1: "1023.9Ki", 7779 << 20: "7.5Gi", math.MaxInt64: "7.9Ei",
		}},
	} {
		for n, want := range tt.want {
			if got := tt.format(n); got != want {
				t.Errorf("%s(%d) = %q, want %q", name, n, got, want)
			}
		}
	}
}
