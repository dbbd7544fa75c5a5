package schedule

import (
	"strings"
	"testing"
)

func TestMisleadingSteps(t *testing.T) {
	for text, want := range map[string]string{
		"*/90 * * * *":    `"*/90" does not mean every 90 minutes: counting restarts each hour, so it matches minute 0 only`,
		"0-59/45 * * * *": "minute 0 and 45",
		"0 */36 * * *":    "does not mean every 36 hours",
		"0 0 */45 * *":    "day of the month 1 only",
		"0 0 * * */14":    "weekday 0 only",
		"*/30 */24 * * *": "",
		"*/7 * */2 * *":   "",
		"5-50/45 * * * *": "",
		"@daily":          "",
	} {
		if got := strings.Join(Misleading(text), "; "); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
