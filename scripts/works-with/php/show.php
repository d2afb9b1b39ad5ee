<?php
// Prints what a program does with its library: a line for each operation, with its name and its result.

/** Runs an operation and prints its result, or why it failed. */
function show(string $name, callable $operation): void
{
    try {
        $result = json_encode($operation());
    } catch (Throwable $error) {
        $result = 'failed: ' . $error::class . ': ' . json_encode($error->getMessage());
    }
    echo "$name: $result\n";
}

/** Reads a value until it is truthy, and returns it. Throws after 30 seconds. */
function until(callable $read): mixed
{
    $deadline = time() + 30;
    while (!($value = $read())) {
        if (time() > $deadline) {
            throw new RuntimeException('waited in vain');
        }
        usleep(20_000);
    }
    return $value;
}
