package schedule

import (
	"fmt"
	"strconv"
	"strings"
)

// Misleading returns a warning for each step value that looks like a regular interval but produces
// very different gaps. A step restarts in each hour, day, month, year or week, so "*/90" means
// minute 0, and "*/45" has gaps of 45 and 15 minutes.
func Misleading(text string) (out []string) {
	words := strings.Fields(text)
	if len(words) != len(fields) {
		return nil
	}
	for i, period := range [len(fields)]struct {
		size         int
		unit, within string
	}{{60, "minute", "hour"}, {24, "hour", "day"}, {31, "day", "month"}, {12, "month", "year"}, {7, "day", "week"}} {
		for part := range strings.SplitSeq(words[i], ",") {
			numbers, step, _ := strings.Cut(part, "/")
			first := fields[i].first
			stepSize, err := strconv.Atoi(step)
			whole := numbers == "*" || numbers == "?" || numbers == strconv.Itoa(first) || numbers == fmt.Sprint(first, "-", first+period.size-1)
			if err != nil || !whole || stepSize <= period.size/2 || stepSize == period.size {
				continue
			}
			means := strconv.Itoa(first) + " only"
			if stepSize < period.size {
				means = fmt.Sprintf("%d and %d", first, first+stepSize)
			}
			out = append(out, fmt.Sprintf("%q does not mean every %d %ss: counting restarts each %s, so it matches %s %s", clip(part), stepSize, period.unit, period.within, fields[i].name, means))
		}
	}
	return out
}
