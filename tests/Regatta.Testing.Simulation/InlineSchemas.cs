using Regatta.Server.Features.Releases.Guards;

namespace Regatta.Testing.Simulation;

/// <summary>Evaluates schemas on the caller's thread, because waiting for a child process would not be deterministic.</summary>
internal sealed class InlineSchemas : ISchemaEvaluator
{
    public IAsyncEnumerable<string> EvaluateAsync(IEnumerable<SchemaInput> inputs, CancellationToken cancellationToken) =>
        inputs.Select(new SchemaWorker().Evaluate).TakeWhile(static answer => answer is not null).OfType<string>().ToAsyncEnumerable();
}
