namespace Regatta.Benchmarks.Sweep;

/// <summary>One measured call, which can consist of several requests. It throws if an answer is wrong.</summary>
internal delegate Task SweepCall(Caller caller);

/// <summary>A kind of call, and how the sweep measures it.</summary>
/// <param name="Callers">How many calls are under way at a time.</param>
/// <param name="PrepareAsync">Runs once at each store, is not measured, and returns the call.</param>
internal sealed record SweepRow(string Name, int Callers, Func<Caller, Task<SweepCall>> PrepareAsync)
{
    public SweepSetup Setup { get; init; } = SweepSetup.EtcdPort;

    public Meter Meter { get; init; } = Meter.ProcessorTime;

    /// <summary>The calls use them in turn.</summary>
    public int Connections { get; init; } = SweepClient.DefaultConnections;

    /// <summary>Null: a turn lasts for <c>--seconds</c>.</summary>
    public int? CallsPerTurn { get; init; }

    /// <summary>The geometric mean covers each kind of call once: with the same requests for every store, and the usual client.</summary>
    public bool IsInMean => Setup == SweepSetup.EtcdPort && Connections == SweepClient.DefaultConnections;

    /// <summary>A row that needs no preparation.</summary>
    public static SweepRow Row(string name, int callers, SweepCall call) => new(name, callers, _ => Task.FromResult(call));
}
