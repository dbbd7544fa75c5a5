package autoupdate

import "strconv"

const watchtowerPrefix = "com.centurylinklabs.watchtower."

// LabelLimit returns the mode to which Watchtower's labels limit a service, and the label that does so.
// Both are empty if there is no limit.
func LabelLimit(labels map[string]string) (limit Mode, label string) {
	for _, known := range []struct {
		name  string
		value bool
		limit Mode
	}{{"enable", false, Off}, {"no-pull", true, Off}, {"monitor-only", true, Notify}} {
		key := watchtowerPrefix + known.name
		if value, err := strconv.ParseBool(labels[key]); err == nil && value == known.value {
			return known.limit, key + "=" + labels[key]
		}
	}
	return "", ""
}
