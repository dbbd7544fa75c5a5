package schedule

import (
	"fmt"
	"strconv"
	"strings"
)

// Misleading tells of the steps of a schedule that read as "every so often" and are far from that,
// as a step counts anew in each hour, day, month, year or week: "*/90" is minute 0, and "*/45" has
// gaps of 45 and 15 minutes.
func Misleading(text string) (out []string) {
	written := strings.Fields(text)
	if len(written) != len(fields) {
		return nil
	}
	for i, of := range [len(fields)]struct {
		size         int
		unit, within string
	}{{60, "minute", "hour"}, {24, "hour", "day"}, {31, "day", "month"}, {12, "month", "year"}, {7, "day", "week"}} {
		for part := range strings.SplitSeq(written[i], ",") {
			numbers, step, _ := strings.Cut(part, "/")
			first := fields[i].first
			by, err := strconv.Atoi(step)
			whole := numbers == "*" || numbers == "?" || numbers == strconv.Itoa(first) || numbers == fmt.Sprint(first, "-", first+of.size-1)
			if err != nil || !whole || by <= of.size/2 || by == of.size {
				continue
			}
			means := strconv.Itoa(first) + " alone"
			if by < of.size {
				means = fmt.Sprintf("%d and %d", first, first+by)
			}
			out = append(out, fmt.Sprintf("%q is not every %d %ss: a step counts anew in each %s, so it means %s %s", clip(part), by, of.unit, of.within, fields[i].name, means))
		}
	}
	return out
}
