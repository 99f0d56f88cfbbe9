using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Compare;

/// <summary>A site, and the load that it gets.</summary>
internal sealed record Side(Site Site, LoadOptions Load)
{
    public GrpcChannel Connect() => Site.Connect(Load.Endpoints[0]);

    /// <exception cref="IOException">Calls have failed, so the figures mean nothing.</exception>
    public async Task<LoadResult> RunAsync(LoadOperation operation, int callers)
    {
        LoadResult result = await LoadBenchmark.MeasureAsync(Load.ForCallers(callers), operation, callers);
        await Console.Error.WriteLineAsync($"{result.ToRow()}  {Site.Program}");
        return result is { Errors: 0, Misses: 0 }
            ? result
            : throw new IOException($"{Site.Program}: {result.FirstError ?? "gets found no value"}");
    }

    /// <summary>Writes all keys of the load.</summary>
    public async Task<Side> PreloadAsync(int keys)
    {
        LoadOptions load = Load with { Keys = keys };
        await LoadBenchmark.PreloadAsync(load with { Callers = [1024] });
        return this with { Load = load };
    }
}
