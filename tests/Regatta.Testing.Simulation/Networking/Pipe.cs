using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>One direction of a connection. As in TCP, nothing is lost or reordered.</summary>
internal sealed class Pipe(Network network, Machine from, Machine to, Proxy? proxy)
{
    private readonly Queue<Action> _underWay = [];
    private readonly Link _link = proxy?.Link ?? network.Between(from.Site, to.Site);
    private readonly Link _path = network.Between(from, to);
    private int _held;

    // Messages that wait for bandwidth. They are queued again when a limit changes, which begins a new generation.
    private int _queued;
    private int _generation;
    private (int? Path, int? Link) _limits;

    /// <summary>The machine of the process that reads. On loopback, all processes share the links of the client's machine.</summary>
    public Machine Receiver { get => field ?? to; set; }

    public LinkState State => _path.State == LinkState.Up ? _link.State : _path.State;

    public bool IsBlocked => State == LinkState.Stalled || Receiver.IsPaused || to.IsOff || from.IsOff;

    /// <param name="arrive">Runs on the receiving machine.</param>
    public void Send(Action arrive)
    {
        _underWay.Enqueue(arrive);
        ReviewLimits();
        Queue();
    }

    public void Retransmit()
    {
        ReviewLimits();
        for (; _held > 0 && !IsBlocked; _held--)
            Transmit();
    }

    private void ReviewLimits()
    {
        if (_limits == (_path.BitsPerSecond, _link.BitsPerSecond))
            return;
        int waiting = _queued;
        (_limits, _queued, _generation) = ((_path.BitsPerSecond, _link.BitsPerSecond), 0, _generation + 1);
        for (; waiting > 0; waiting--)
            Queue();
    }

    private void Queue()
    {
        TimeSpan now = network.Scheduler.Now;
        TimeSpan wait = _path.Enqueue(now) + _link.Enqueue(now);
        if (wait == TimeSpan.Zero)
            Transmit();
        else
            TransmitAfter(wait);
    }

    private void TransmitAfter(TimeSpan wait)
    {
        int generation = _generation;
        _queued++;
        network.Scheduler.After(wait, () =>
        {
            if (generation != _generation)
                return;
            _queued--;
            Transmit();
        });
    }

    private void Transmit() => network.Scheduler.After(_link.Delay * (1 + (network.Scheduler.Random.NextDouble() / 10)), DeliverOldest);

    private void DeliverOldest()
    {
        if (IsBlocked)
            _held++;
        else
            _underWay.Dequeue()();
    }
}
