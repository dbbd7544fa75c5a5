package providers

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// quoteTXT returns text in the syntax of zone files: quoted strings of at most 255 bytes each.
func quoteTXT(text string) string {
	var b strings.Builder
	for chunk := range slices.Chunk([]byte(text), 255) {
		b.WriteString(` "`)
		for _, c := range chunk {
			switch {
			case c == '"' || c == '\\':
				b.Write([]byte{'\\', c})
			case c < ' ' || c > '~':
				fmt.Fprintf(&b, `\%03d`, c)
			default:
				b.WriteByte(c)
			}
		}
		b.WriteByte('"')
	}
	return strings.TrimPrefix(b.String(), " ")
}

// unquoteTXT is the inverse of quoteTXT. It returns data that is not quoted as it is, because
// Cloudflare stores both forms.
func unquoteTXT(data string) string {
	if !strings.HasPrefix(data, `"`) {
		return data
	}
	var text []byte
	quoted := false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case c == '"':
			quoted = !quoted
		case c == '\\' && i+1 < len(data):
			if n, err := strconv.ParseUint(data[i+1:min(i+4, len(data))], 10, 8); err == nil && i+3 < len(data) {
				text = append(text, byte(n))
				i += 3
			} else {
				text = append(text, data[i+1])
				i++
			}
		case quoted || c != ' ':
			text = append(text, c)
		}
	}
	return string(text)
}
