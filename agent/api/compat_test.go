package api_test

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestCLIWithAnOldFormatIsRefused(t *testing.T) {
	w := apitest.New(t)
	token := createToken(w, "admin").GetToken()
	const tokens = skeinv1connect.ClusterServiceListTokensProcedure
	tooOld := strconv.Itoa(compat.PreviousFormat - 1)

	for _, tt := range []struct{ procedure, format, wantError string }{
		{tokens, "", ""},
		{tokens, strconv.Itoa(compat.PreviousFormat), ""},
		{tokens, strconv.Itoa(compat.Format + 1), ""},
		{tokens, tooOld, "from a release before " + compat.PreviousRelease},
		{tokens, "new", "must be a number"},
		{skeinv1connect.ClusterServiceVersionProcedure, tooOld, ""},
	} {
		r := httptest.NewRequest(http.MethodPost, tt.procedure, strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Authorization", "Bearer "+token)
		r.Header.Set(compat.Header, tt.format)
		out := httptest.NewRecorder()
		w.Server.ClientHandler().ServeHTTP(out, r)

		succeeded := out.Code == http.StatusOK
		if succeeded != (tt.wantError == "") || !strings.Contains(out.Body.String(), tt.wantError) {
			t.Errorf("%s with the format %q: got %d %s, want the error %q", tt.procedure, tt.format, out.Code, out.Body, tt.wantError)
		}
		if got := out.Header().Get(compat.Header); got != strconv.Itoa(compat.Format) {
			t.Errorf("%s with the format %q: the response has the format %q", tt.procedure, tt.format, got)
		}
	}
}
