//go:build lab && hosts

package labtest

import (
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"
)

const (
	wikiAPI = "/api.php?format=json&formatversion=2&"
	// wikiToken is the CSRF token of all anonymous users.
	wikiToken = `+\`
)

type wikiResponse struct {
	Error        struct{ Code string }
	Edit, Upload struct{ Result string }
	Continue     map[string]string
	Query        struct {
		Pages []struct {
			Revisions []struct {
				Slots struct{ Main struct{ Content string } }
			}
		}
		AllImages []struct{ URL string }
	}
}

// decodeWiki takes the results of a request to MediaWiki's API, which reports errors with status 200.
func decodeWiki(text string, err error) (wikiResponse, error) {
	var resp wikiResponse
	if err != nil {
		return resp, err
	}
	if err := decodeResponse(text, &resp); err != nil {
		return resp, err
	}
	if resp.Error.Code != "" {
		return resp, errors.New(resp.Error.Code)
	}
	return resp, nil
}

// queryWiki returns all parts of a query's result.
func queryWiki(site siteClient, query string) (parts []wikiResponse, err error) {
	position := url.Values{}
	for {
		resp, err := decodeWiki(site.get(wikiAPI + "action=query&" + query + "&" + position.Encode()))
		if err != nil {
			return nil, err
		}
		parts = append(parts, resp)
		if resp.Continue == nil {
			return parts, nil
		}

		clear(position)
		for key, value := range resp.Continue {
			position.Set(key, value)
		}
	}
}

type wikiPages struct{}

func (wikiPages) put(site siteClient, number int) error {
	form := url.Values{"title": {fmt.Sprint("Post ", number)}, "text": {itemText(number)}, "token": {wikiToken}}
	resp, err := decodeWiki(site.postForm(wikiAPI+"action=edit", form))
	if err == nil && resp.Edit.Result != "Success" {
		return fmt.Errorf("result %q", resp.Edit.Result)
	}
	return err
}

func (wikiPages) list(site siteClient) ([]int, error) {
	parts, err := queryWiki(site, "generator=allpages&gaplimit=500&prop=revisions&rvprop=content&rvslots=main")
	var texts []string
	for _, part := range parts {
		for _, page := range part.Query.Pages {
			for _, revision := range page.Revisions {
				texts = append(texts, revision.Slots.Main.Content)
			}
		}
	}
	return intactItems(texts, itemText), err
}

type wikiFiles struct{}

func (wikiFiles) put(site siteClient, number int) error {
	filename := fmt.Sprintf("Upload%d.txt", number)
	var body strings.Builder
	form := multipart.NewWriter(&body)

	// Writing to a Builder cannot fail.
	file, _ := form.CreateFormFile("file", filename)
	_, _ = io.WriteString(file, itemFile(number))
	_ = form.WriteField("token", wikiToken)
	_ = form.Close()

	header := http.Header{"Content-Type": {form.FormDataContentType()}}
	resp, err := decodeWiki(site.do(http.MethodPost, wikiAPI+"action=upload&filename="+filename, header, body.String()))
	if err == nil && resp.Upload.Result != "Success" {
		return fmt.Errorf("result %q", resp.Upload.Result)
	}
	return err
}

func (wikiFiles) list(site siteClient) ([]int, error) {
	parts, err := queryWiki(site, "list=allimages&ailimit=500&aiprop=url")
	if err != nil {
		return nil, err
	}

	var urls []string
	for _, part := range parts {
		for _, file := range part.Query.AllImages {
			urls = append(urls, file.URL)
		}
	}
	return intactFiles(site, urls)
}
