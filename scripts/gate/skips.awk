# Reads the output of a step, and prints `TEST: REASON` for each test that was skipped.
{ gsub(/\033\[[0-9;]*m/, "") }

# pytest -rs: `SKIPPED [COUNT] FILE:LINE: REASON`
/^SKIPPED \[[0-9]+\] / {
  count = substr($2, 2) + 0
  sub(/^SKIPPED [^ ]+ /, "")
  while (count-- > 0) print
  next
}

# unittest only counts: `OK (skipped=COUNT)`
/^(OK|FAILED) \(/ && match($0, /skipped=[0-9]+/) {
  for (count = substr($0, RSTART + 8) + 0; count > 0; count--) print "a unittest case: run its file with -v for the reason"
  next
}

# Node: `﹣ TEST (1ms) # REASON`, or `ok 1 - TEST # SKIP REASON`.
/^ *﹣ .* # / || /^ *ok [0-9]+ - .* # SKIP/ {
  sub(/^ *(﹣|ok [0-9]+ -) /, "")
  sub(/( \([0-9.]+ms\))? # (SKIP )?/, ": ")
  print
  next
}

# klamm-faults: `skipped: FAULT (REASON), FAULT (REASON)`
/^skipped: [a-z0-9-]+ \(.*\)$/ {
  rest = substr($0, 10, length($0) - 10)
  do {
    end = match(rest, /\), [a-z0-9-]+ \(/)
    fault = end ? substr(rest, 1, end - 1) : rest
    rest = substr(rest, end + 3)
    sub(/ \(/, ": ", fault)
    print fault
  } while (end)
  next
}

# Any other program: `TEST: skipped, REASON`
sub(/: skipped, /, ": ") {
  sub(/^[- ]+/, "")
  print
}
