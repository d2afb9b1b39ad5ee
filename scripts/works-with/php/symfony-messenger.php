<?php
// Symfony Messenger: messages are dispatched at one node, and handled at another.

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';
require 'Symfony/Component/EventDispatcher/autoload.php';
require __DIR__ . '/show.php';

use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\EventListener\{SendFailedMessageForRetryListener, StopWorkerOnMessageLimitListener, StopWorkerOnTimeLimitListener};
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};

class Sms
{
    public function __construct(public string $text, public int $failures = 0)
    {
    }
}

/** A container that has the same service under every name. */
class Always implements Psr\Container\ContainerInterface
{
    public function __construct(private object $service)
    {
    }

    public function get(string $id): object
    {
        return $this->service;
    }

    public function has(string $id): bool
    {
        return true;
    }
}

function transport(string $url, array $options = []): RedisTransport
{
    return new RedisTransport(Connection::fromDsn("$url/messages", $options + ['delete_after_ack' => true]));
}

/** Runs a worker for so many attempts, and returns the text of each. */
function consume(RedisTransport $transport, int $count): array
{
    $texts = [];
    $handler = function (Sms $sms) use (&$texts) {
        $texts[] = $sms->text;
        if (array_count_values($texts)[$sms->text] <= $sms->failures) {
            throw new DomainException('no signal');
        }
    };
    $events = new EventDispatcher();
    $events->addSubscriber(new SendFailedMessageForRetryListener(new Always($transport), new Always(new MultiplierRetryStrategy(3, 50))));
    $events->addSubscriber(new StopWorkerOnMessageLimitListener($count));
    $events->addSubscriber(new StopWorkerOnTimeLimitListener(30));
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Sms::class => [$handler]]))]);
    (new Worker(['redis' => $transport], $bus, $events))->run(['sleep' => 20_000]);
    return $texts;
}

echo 'Symfony Messenger ', strtok(exec('dpkg-query --show --showformat=\'${Version}\' php-symfony-redis-messenger'), '+'), "\n";
[$sender, $receiver] = [transport($argv[1]), transport($argv[2])];
$send = fn (Sms $sms, array $stamps = []) => $sender->send(new Envelope($sms, $stamps));

show('handle messages', function () use ($send, $receiver) {
    $send(new Sms('first'));
    $send(new Sms('second'));
    return consume($receiver, 2);
});
show('delay', function () use ($send, $receiver) {
    $send(new Sms('late'), [new DelayStamp(1000)]);
    $send(new Sms('early'));
    return consume($receiver, 2);
});
show('retry', function () use ($send, $receiver) {
    $send(new Sms('again', failures: 2));
    return consume($receiver, 3);
});
show('claim an abandoned message', function () use ($send, $argv) {
    $send(new Sms('abandoned'));
    transport($argv[1], ['consumer' => 'crashed'])->get();
    return consume(transport($argv[2], ['redeliver_timeout' => 1, 'claim_interval' => 100]), 1);
});
show('acknowledge', function () use ($argv) {
    $db = new Redis();
    $db->connect(parse_url($argv[1], PHP_URL_HOST), parse_url($argv[1], PHP_URL_PORT));
    return [$db->xLen('messages'), $db->xPending('messages', 'symfony')[0]];
});
