// Pays once through the gateway of the example `payments`, whatever fails: go run . URL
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

var client = http.Client{Timeout: 15 * time.Second}

func post(url, key, body string) (int, string, error) {
	request, err := http.NewRequest(http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Idempotency-Key", key)
	response, err := client.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	return response.StatusCode, string(answer), err
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: pay URL")
	}
	command := `{"op":"transfer","id":2,"payment":{"from":0,"to":2,"amount":25}}`
	for attempt := 0; attempt < 10; attempt++ {
		status, answer, err := post(os.Args[1]+"/request", "invoice-2", command)
		switch {
		case err != nil || status == http.StatusTooManyRequests || status >= http.StatusBadGateway:
			log.Println("repeating:", status, answer, err)
			time.Sleep(time.Second)
		case status == http.StatusOK:
			fmt.Print(answer)
			return
		default:
			log.Fatal(answer)
		}
	}
	log.Fatal("no answer: repeat it later with the same key")
}
