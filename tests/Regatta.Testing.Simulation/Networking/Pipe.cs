using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>One direction of a connection. As in TCP, nothing is lost or reordered.</summary>
internal sealed class Pipe(Network network, Machine from, Machine to, Proxy? proxy)
{
    private readonly Queue<Action> _underWay = [];
    private int _held;

    public Link Link { get; } = proxy?.Link ?? network.Between(from.Site, to.Site);

    public bool IsBlocked => Link.State == LinkState.Stalled || to.IsPaused || to.IsOff || from.IsOff;

    /// <param name="arrive">Runs on the receiving machine.</param>
    public void Send(Action arrive)
    {
        _underWay.Enqueue(arrive);
        Transmit();
    }

    public void Retransmit()
    {
        for (; _held > 0 && !IsBlocked; _held--)
            Transmit();
    }

    private void Transmit() => network.Scheduler.After(Link.Delay * (1 + (network.Scheduler.Random.NextDouble() / 10)), DeliverOldest);

    private void DeliverOldest()
    {
        if (IsBlocked)
            _held++;
        else
            _underWay.Dequeue()();
    }
}
