package provision

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const settingsFile = "/etc/default/skein"

// The settings that this package reads or writes.
const (
	settingName           = "SKEIN_NAME"
	settingAdvertise      = "SKEIN_ADVERTISE"
	settingJoin           = "SKEIN_JOIN"
	settingInit           = "SKEIN_INIT"
	settingEncrypt        = "SKEIN_ENCRYPT_PODS"
	settingPods           = "SKEIN_POD_CIDR"
	settingServices       = "SKEIN_SERVICE_CIDR"
	settingAddresses      = "SKEIN_ADDRESSES"
	settingManageFirewall = "SKEIN_MANAGE_FIREWALL"
	settingLocalAPI       = "SKEIN_LOCAL_API"
	settingToken          = "SKEIN_TOKEN"
	settingTokenFile      = "SKEIN_TOKEN_FILE"
)

// clusterSettings tie a host to one cluster.
var clusterSettings = []string{
	settingAdvertise, settingJoin, settingInit, settingEncrypt, settingPods, settingServices, settingAddresses, settingToken, settingTokenFile,
}

// The syntax of a systemd EnvironmentFile; see systemd.exec(5). A value is a sequence of quoted
// parts, followed by an unquoted part in which quotes are not special.
const (
	quotedPart   = `'[^']*'|"(?:[^"\\]|\\[\s\S])*"`
	unquotedPart = `(?:[^\\\r\n]|\\[\s\S])*`
)

var (
	settingsEntry = regexp.MustCompile(`^[ \t]*([^#;=\s][^=\r\n]*?)[ \t]*=[ \t]*((?:(?:` + quotedPart + `)[ \t]*)*)(` + unquotedPart + `)\r?\n?`)
	quoted        = regexp.MustCompile(quotedPart)
	escapeQuoted  = regexp.MustCompile("\\\\(?:\n|([\"\\\\`$]))")
	escapePlain   = regexp.MustCompile(`\\(?:\n|(.))`)
	settingKey    = regexp.MustCompile(`^SKEIN_[A-Z0-9_]+$`)
	plainValue    = regexp.MustCompile(`^[\w.,:/=@+-]*$`)
)

// nextSetting splits off the first entry of a settings file. key is empty for a comment or any other
// line that assigns nothing.
func nextSetting(text string) (entry, key, value string) {
	m := settingsEntry.FindStringSubmatch(text)
	if m == nil {
		return strings.SplitAfterN(text, "\n", 2)[0], "", ""
	}
	for _, part := range quoted.FindAllString(m[2], -1) {
		inner := part[1 : len(part)-1]
		if part[0] == '"' {
			inner = escapeQuoted.ReplaceAllString(inner, "$1")
		}
		value += inner
	}
	return m[0], m[1], value + escapePlain.ReplaceAllString(strings.TrimRight(m[3], " \t"), "$1")
}

// parseSettings returns the agent's variables in a settings file.
func parseSettings(text string) map[string]string {
	settings := map[string]string{}
	for text != "" {
		entry, key, value := nextSetting(text)
		text = text[len(entry):]
		if settingKey.MatchString(key) {
			settings[key] = value
		}
	}
	return settings
}

// editSettings sets variables in a settings file, and keeps all other lines. An empty value deletes
// the variable.
func editSettings(text string, changes map[string]string) string {
	var b strings.Builder
	for text != "" {
		entry, key, _ := nextSetting(text)
		text = text[len(entry):]
		if _, changed := changes[key]; !changed {
			b.WriteString(strings.TrimSuffix(entry, "\n") + "\n")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		value := changes[key]
		if !plainValue.MatchString(value) {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `"`
		}
		if value != "" {
			fmt.Fprintf(&b, "%s=%s\n", key, value)
		}
	}
	return b.String()
}

func (h *host) readSettings(ctx context.Context) (string, error) {
	return h.runSecret(ctx, queryTimeout, `[ ! -e "$file" ] || cat "$file"`, map[string]string{"file": settingsFile})
}

// changeSettings edits the host's settings file atomically, and keeps its owner and mode.
func (h *host) changeSettings(ctx context.Context, changes map[string]string) error {
	text, err := h.readSettings(ctx)
	if err == nil {
		_, err = h.runSecret(ctx, queryTimeout, `
			file=$(readlink -f "$file")
			[ ! -e "$file" ] || cp -p "$file" "$file.new"
			printf %s "$text" >"$file.new"
			sync "$file.new"
			mv "$file.new" "$file"`, map[string]string{"file": settingsFile, "text": editSettings(text, changes)})
	}
	if err != nil {
		return fmt.Errorf("edit %s: %w", settingsFile, err)
	}
	return nil
}
