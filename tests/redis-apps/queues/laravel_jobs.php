<?php

// The scenarios of Laravel: `laravel_jobs.php SCENARIO URL COUNT`.

declare(strict_types=1);

require 'Illuminate/Events/autoload.php';
require 'Illuminate/Queue/autoload.php';
require 'Illuminate/Redis/autoload.php';

use Illuminate\Container\Container;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\Job;
use Illuminate\Events\Dispatcher;
use Illuminate\Queue\Capsule\Manager;
use Illuminate\Queue\RedisQueue;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Redis\RedisManager;

const WAIT_SECONDS_MAX = 900;
const LARGE_BYTES = 1 << 20;
const SMALL_BYTES = 1000;
const BATCH = 1000;
const RUN_COUNT = 100;

final class FirstAttempt extends Exception
{
}

final class Jobs
{
    /** @var list<array{int, string}> The number and payload of each job that has succeeded. */
    public static array $done = [];

    public function note(Job $job, array $data): void
    {
        self::$done[] = $data;
        $job->delete();
    }

    public function noteAtSecondAttempt(Job $job, array $data): void
    {
        if ($job->attempts() === 1) {
            throw new FirstAttempt();
        }
        $this->note($job, $data);
    }
}

/** Ends the scenario at an error that a worker would only log. */
final class Rethrow implements ExceptionHandler
{
    public function report(Throwable $e): void
    {
        if (!$e instanceof FirstAttempt) {
            throw $e;
        }
    }

    public function shouldReport(Throwable $e): bool
    {
        return true;
    }

    public function render($request, Throwable $e): never
    {
        throw $e;
    }

    public function renderForConsole($output, Throwable $e): never
    {
        throw $e;
    }
}

/** Also fails after any error reply, which PhpRedis returns as `false` and Laravel ignores. */
function check(RedisQueue $queue, string $claim, bool $isTrue = true): void
{
    $error = $queue->getConnection()->client()->getLastError();
    if ($error !== null || !$isTrue) {
        throw new RuntimeException("failed: $claim. $error");
    }
}

/** Runs a worker until `$count` jobs have succeeded. */
function work(Worker $worker, RedisQueue $queue, int $count): void
{
    $options = new WorkerOptions(backoff: 1, sleep: 0.1, maxTries: 2);
    while (count(Jobs::$done) < $count) {
        $worker->runNextJob('default', 'default', $options);
        check($queue, 'the worker ran');
    }
}

function large(Worker $worker, RedisQueue $queue, int $count): void
{
    $jobs = array_map(fn (int $number) => [$number, bin2hex(random_bytes(LARGE_BYTES / 2))], range(1, $count));
    foreach ($jobs as $data) {
        $queue->later(1, 'Jobs@noteAtSecondAttempt', $data);
    }
    check($queue, 'all jobs are scheduled', $queue->size() === $count);
    work($worker, $queue, $count);
    sort(Jobs::$done);
    check($queue, 'each job ran again with its payload', Jobs::$done === $jobs);
    check($queue, 'no job is left', $queue->size() === 0);
}

/** Before a worker takes a job, one script moves all due jobs to the queue. */
function due(Worker $worker, RedisQueue $queue, int $count): void
{
    $redis = $queue->getConnection();
    foreach (array_chunk(range(1, $count), BATCH) as $numbers) {
        $redis->pipeline(function () use ($queue, $numbers): void {
            foreach ($numbers as $number) {
                $queue->later(0, 'Jobs@note', [$number, str_repeat('x', SMALL_BYTES)]);
            }
        });
    }
    check($queue, 'all jobs are scheduled', $queue->size() === $count);

    work($worker, $queue, RUN_COUNT);
    $found = array_column(Jobs::$done, 0);
    for ($first = 0; $first < $count; $first += BATCH) {
        foreach ($redis->lrange($queue->getQueue(null), $first, $first + BATCH - 1) as $job) {
            $found[] = json_decode($job)->data[0];
        }
    }
    sort($found);
    check($queue, 'each job has run or is in the queue', $found === range(1, $count));

    check($queue, 'the queue is cleared', $queue->clear('default') === $count - RUN_COUNT);
    check($queue, 'no job is left', $queue->size() === 0);
}

[, $scenario, $url, $count] = $argv;
ini_set('memory_limit', '-1');
$container = new Container();
$server = ['url' => $url, 'read_timeout' => WAIT_SECONDS_MAX];
$container->instance('redis', new RedisManager($container, 'phpredis', ['default' => $server]));
$manager = new Manager($container);
$manager->addConnection(['driver' => 'redis', 'queue' => 'default', 'retry_after' => WAIT_SECONDS_MAX]);
$worker = new Worker($manager->getQueueManager(), new Dispatcher($container), new Rethrow(), fn () => false);
$scenario($worker, $manager->getConnection(), (int) $count);
