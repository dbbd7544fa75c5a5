package route

import "time"

// HoldTimeout is how long a request waits for a backend that is asleep or paused. It then gets status 503.
const HoldTimeout = 2 * time.Minute

// DescribePause describes the effect of a project's pause on its requests.
func DescribePause(pause time.Duration) string {
	text := "the project was paused for " + pause.String()
	if pause > HoldTimeout {
		text += ", and requests failed once they had waited for " + HoldTimeout.String()
	}
	return text
}
