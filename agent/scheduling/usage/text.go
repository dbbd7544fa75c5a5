package usage

import "strconv"

// Text formats an amount of r exactly, in manifest notation: "1500m", "512Mi".
func (r Resource) Text(n int64) string {
	switch r {
	case Pods:
		return strconv.FormatInt(n, 10)
	case RequestsCPU, LimitsCPU:
		if n%1000 == 0 {
			return strconv.FormatInt(n/1000, 10)
		}
		return strconv.FormatInt(n, 10) + "m"
	}
	units := []string{"", "Ki", "Mi", "Gi", "Ti", "Pi"}
	unit := 0
	for n != 0 && n%1024 == 0 && unit < len(units)-1 {
		n = n / 1024
		unit++
	}
	return strconv.FormatInt(n, 10) + units[unit]
}
