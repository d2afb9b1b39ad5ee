<?php
// Laravel's queue, cache, locks and throttles, in two applications at different nodes.

require 'Illuminate/autoload.php';
require __DIR__ . '/show.php';

use Illuminate\Config\Repository;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Application;
use Illuminate\Queue\InteractsWithQueue;
use Illuminate\Queue\WorkerOptions;

class Greet implements ShouldQueue
{
    use Illuminate\Bus\Queueable, InteractsWithQueue;

    /** What the jobs have done. */
    public static array $log = [];
    public int $tries = 3;

    public function __construct(public string $name, public int $failures = 0)
    {
    }

    public function handle(): void
    {
        if ($this->attempts() <= $this->failures) {
            throw new DomainException('not yet');
        }
        self::$log[] = "hello $this->name, attempt {$this->attempts()}";
    }

    public function failed(Throwable $error): void
    {
        self::$log[] = "gave up on $this->name: {$error->getMessage()}";
    }
}

/** Passes on every error but those of the jobs. */
class Handler extends Illuminate\Foundation\Exceptions\Handler
{
    public function report(Throwable $error): void
    {
        if (!$error instanceof DomainException) {
            throw $error;
        }
    }
}

function application(string $url): Application
{
    $app = new Application(__DIR__);
    $app->instance('config', new Repository([
        'database' => ['redis' => ['client' => 'phpredis', 'default' => ['host' => parse_url($url, PHP_URL_HOST), 'port' => parse_url($url, PHP_URL_PORT)]]],
        'cache' => ['default' => 'redis', 'prefix' => 'cache', 'stores' => ['redis' => ['driver' => 'redis']]],
        'queue' => ['default' => 'redis', 'connections' => [
            'redis' => ['driver' => 'redis', 'queue' => 'default', 'retry_after' => 90, 'block_for' => 1],
            'impatient' => ['driver' => 'redis', 'queue' => 'default', 'retry_after' => 1],
        ]],
    ]));
    $app->singleton(ExceptionHandler::class, Handler::class);
    $app->register(Illuminate\Redis\RedisServiceProvider::class);
    $app->register(Illuminate\Cache\CacheServiceProvider::class);
    $app->register(Illuminate\Bus\BusServiceProvider::class);
    $app->register(Illuminate\Queue\QueueServiceProvider::class);
    return $app;
}

echo 'Laravel ', Application::VERSION, "\n";
[$web, $worker] = [application($argv[1]), application($argv[2])];
$queue = $web['queue'];

/** Works until so many jobs have ended, and returns what they did. */
$work = function (int $count = 1) use ($worker): array {
    until(function () use ($worker, $count) {
        $worker['queue.worker']->runNextJob('redis', 'default', new WorkerOptions(sleep: 0));
        return count(Greet::$log) >= $count;
    });
    return array_splice(Greet::$log, 0);
};

show('run a job', fn () => [$queue->push(new Greet('Ann')) ? $queue->size() : 0, $work(), $queue->size()]);
show('delay', fn () => $queue->later(1, new Greet('Bob')) ? $work() : null);
show('retry', fn () => $queue->push(new Greet('Eve', failures: 2)) ? $work() : null);
show('fail', fn () => $queue->push(new Greet('Joe', failures: 9)) ? $work() : null);
show('recover an abandoned job', function () use ($queue, $work) {
    $queue->push(new Greet('Kim'));
    $queue->connection('impatient')->pop();
    return $work();
});
show('bulk', function () use ($queue, $work) {
    $queue->bulk(array_map(fn ($number) => new Greet("guest $number"), range(1, 50)));
    return [count(array_unique($work(50))), $queue->size()];
});
show('clear a queue', fn () => $queue->push(new Greet('nobody')) ? [$queue->clear('default'), $queue->size()] : null);

[$one, $other] = [$web['cache'], $worker['cache']];
show('cache', fn () => [$one->put('cart', ['pens' => 2], 60), $other->get('cart'), $other->add('cart', 1, 60), $one->increment('visits')]);
show('cache tags', fn () => [$one->tags('pages')->put('home', 'text', 60), $other->tags('pages')->flush(), $one->tags('pages')->get('home')]);
show('lock', function () use ($one, $other) {
    $lock = $one->lock('door', 60);
    return [$lock->get(), $other->lock('door', 60)->get(), $lock->release(), $other->lock('door', 60)->get()];
});
show('throttle', fn () => array_map(
    fn ($app) => $app['redis']->throttle('calls')->allow(2)->every(600)->block(0)->then(fn () => 'ran', fn () => 'refused'),
    [$web, $worker, $web],
));
show('funnel', function () use ($web, $worker) {
    $enter = fn ($app, $inside) => $app['redis']->funnel('import')->limit(1)->block(0)->then($inside, fn () => 'refused');
    return [$enter($web, fn () => $enter($worker, fn () => 'ran')), $enter($worker, fn () => 'ran')];
});
