// Porcupine is a library, so the benchmark `porcupine` needs this program around it. It checks every file
// named on its command line, and exits with 1 if any is not linearizable.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"log"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/anishathalye/porcupine"
)

// An event is a line of a history. Values stay text; a cas has "[old new]".
type event struct{ process, kind, f, key, value string }

// A call is an invocation with its outcome: "ok", "fail" or "info".
type call struct{ f, key, old, value, outcome string }

var readers = map[string]func(string) event{
	".log": func(line string) event { // INFO jepsen.util - 0 :invoke :cas [1 2]
		words := strings.Fields(line)
		return event{words[3], words[4][1:], words[5][1:], "", strings.Join(words[6:], " ")}
	},
	".txt": func(line string) event { // {:process 6, :type :ok, :f :get, :key "0", :value "x"}
		fields := strings.SplitN(strings.Trim(line, "{}"), ", ", 5)
		for i, field := range fields {
			_, value, _ := strings.Cut(field, " ")
			fields[i] = strings.Trim(value, `:"`)
		}
		return event{fields[0], fields[1], fields[2], fields[3], fields[4]}
	},
	".jsonl": func(line string) event {
		var op struct {
			Process, Value json.RawMessage
			Type, F        string
		}
		if err := json.Unmarshal([]byte(line), &op); err != nil {
			log.Fatal(err)
		}
		if op.Type == "" {
			op.Type = "invoke"
		}
		if value := string(op.Value); value != "" && value != "null" {
			return event{string(op.Process), op.Type, op.F, "", value}
		}
		return event{string(op.Process), op.Type, op.F, "", "nil"}
	},
}

// read pairs the events. Reads without a result are left out, and other calls without one never return.
func read(path string) (history []porcupine.Operation) {
	file, err := os.Open(path)
	if err != nil {
		log.Fatal(err)
	}
	defer file.Close()
	lines, parse := bufio.NewScanner(file), readers[filepath.Ext(path)]
	lines.Buffer(nil, 1<<24)
	pending := map[string]porcupine.Operation{}
	for now := int64(0); lines.Scan(); now++ {
		e := parse(lines.Text())
		if e.kind == "invoke" {
			c := &call{f: e.f, key: e.key, value: e.value, outcome: "info"}
			if e.f == "cas" {
				c.old, c.value, _ = strings.Cut(strings.Trim(e.value, "[]"), " ")
			}
			pending[e.process] = porcupine.Operation{Input: c, Call: now, Return: math.MaxInt64}
		} else if op, found := pending[e.process]; found && e.kind != "info" {
			delete(pending, e.process)
			c := op.Input.(*call)
			c.outcome, op.Return = e.kind, now
			if isRead(c) {
				c.value = e.value
			}
			if e.kind == "ok" || c.f == "cas" {
				history = append(history, op)
			}
		}
	}
	for _, op := range pending {
		if !isRead(op.Input.(*call)) {
			history = append(history, op)
		}
	}
	return history
}

func isRead(c *call) bool { return c.f == "read" || c.f == "get" }

func step(state, input, _ any) (bool, any) {
	value, c := state.(string), input.(*call)
	switch {
	case isRead(c):
		return value == c.value, state
	case c.f == "append":
		return true, value + c.value
	case c.f == "cas" && value != c.old:
		return c.outcome != "ok", state
	default:
		return c.outcome != "fail", c.value
	}
}

func byKey(history []porcupine.Operation) (parts [][]porcupine.Operation) {
	ofKey := map[string][]porcupine.Operation{}
	for _, op := range history {
		key := op.Input.(*call).key
		ofKey[key] = append(ofKey[key], op)
	}
	for _, part := range ofKey {
		parts = append(parts, part)
	}
	return parts
}

func main() {
	seed, code := maphash.MakeSeed(), 0
	for _, path := range os.Args[1:] {
		initial := "nil"
		if filepath.Ext(path) == ".txt" {
			initial = ""
		}
		valid := porcupine.CheckOperations(porcupine.Model{
			Partition: byKey,
			Init:      func() any { return initial },
			Step:      step,
			Hash:      func(state any) uint64 { return maphash.String(seed, state.(string)) },
		}, read(path))
		fmt.Println(path, valid)
		if !valid {
			code = 1
		}
	}
	os.Exit(code)
}
