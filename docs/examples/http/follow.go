// Follow prints a key's value, and then waits for each new one.
//
// Usage: go run follow.go http://127.0.0.1:8446/v1/kv/default/app/color
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

var client = http.Client{Timeout: 70 * time.Second}

// poll waits up to a minute for the key to differ from etag, and returns its current ETag.
// An empty ETag stands for a missing key.
func poll(url, etag string) (string, error) {
	request, err := http.NewRequest(http.MethodGet, url+"?wait=1m", nil)
	if err != nil {
		return etag, err
	}
	request.Header.Set("If-None-Match", etag)
	response, err := client.Do(request)
	if err != nil {
		return etag, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil || response.StatusCode == http.StatusNotModified:
		return etag, err
	case response.StatusCode == http.StatusOK:
		fmt.Printf("%s\n", body)
	case strings.Contains(string(body), `"key_not_found"`):
		fmt.Println("(not set)")
	default:
		return etag, fmt.Errorf("%s", body)
	}
	return response.Header.Get("ETag"), nil
}

func main() {
	for etag := ""; ; {
		var err error
		if etag, err = poll(os.Args[1], etag); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
}
