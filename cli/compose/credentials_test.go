package compose

import (
	"strings"
	"testing"
)

func TestCredentialNamesInCommands(t *testing.T) {
	t.Parallel()
	for variable, want := range map[string]bool{
		"SECRET_KEY_BASE=hunter22":         true,
		"MYSQL_PWD=hunter22":               true,
		"PASSWORD_REDIS=hunter22":          true,
		"BORG_PASSPHRASE=hunter22":         true,
		"DB_PASS_2=hunter22":               true,
		"ADMIN_PW=hunter22":                true,
		"REDIS_AUTH=hunter22":              true,
		"SMTP_AUTH=login":                  false,
		"DB_PASSWORD=1234":                 true,
		"DB_PASSWORD_FILE=/run/secrets/db": false,
		"TOKEN_TTL=3600":                   false,
		"KEYCLOAK_HOST=login":              false,
		"PWD=/Users/Ann":                   false,
	} {
		name, _, _ := strings.Cut(variable, "=")
		env := &memoryEnv{t: t}
		m, _ := env.apply(map[string]string{".env": variable, "compose.yaml": "services: {app: {image: app, command: 'serve $" + name + "'}}"}, Options{})

		if got := strings.Contains(formatNotes("", m.Warnings), "can read the value of "+name); got != want {
			t.Errorf("%s: warned = %v, want %v", variable, got, want)
		}
	}
}
