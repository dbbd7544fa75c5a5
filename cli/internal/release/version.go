package release

import "strings"

// fromDebian reverses agent/skeind/package/version.sh.
func fromDebian(debian string) string {
	if rest, ok := strings.CutPrefix(debian, "0~"); ok {
		_, name, _ := strings.Cut(rest, ".")
		return strings.ReplaceAll(name, ".", "-")
	}
	tag, suffix, _ := strings.Cut(debian, "+")
	text := "v" + strings.Replace(tag, "~", "-", 1)
	switch suffix {
	case "":
		return text
	case "0.dirty":
		return text + "-dirty"
	}
	return text + "-" + strings.ReplaceAll(suffix, ".", "-")
}
