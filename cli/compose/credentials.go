package compose

import (
	"regexp"
	"sync"
)

var (
	credentialSuffix = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)(password|passwd|pass|secret|token|key)$`) })
	credentialWord   = sync.OnceValue(func() *regexp.Regexp {
		const words = `pass|pwd?|secrets?|token|(api)?key|credentials?|dsn|salt|webhook|(redis|valkey)(cli)?_auth`
		return regexp.MustCompile(`(?i)pass(word|wd|phrase)|(^|[-_.])(` + words + `)\d*($|[-_.])|\.(env|pem)($|\.)`)
	})
	credentialURL = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`://[^/@]*:[^/@]+@`) })

	// plainSetting matches switches, small numbers, durations and paths, as in DB_PASSWORD_FILE.
	plainSetting = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^((?i:true|false|yes|no|on|off)|\d{1,5}[smhd]?|(/[-a-z0-9_.]+)+/[-\w.]+)?$`)
	})
)

// isCredential reports whether a variable or a file looks like a credential.
func isCredential(name, value string) bool {
	if credentialSuffix().MatchString(name) || credentialURL().MatchString(value) {
		return true
	}
	isWorkingDir := name == "PWD"
	return !isWorkingDir && credentialWord().MatchString(name) && !plainSetting().MatchString(value)
}
