using Microsoft.Extensions.Logging;

namespace Regatta.Cli.Nodes;

/// <summary>The logger factory for one of several nodes in a process: adds the node's name to each line.</summary>
internal sealed class NodeLoggers(ILoggerFactory loggers, string node) : ILoggerFactory
{
    // Appended to the category, because log levels are selected by its prefix.
    public ILogger CreateLogger(string categoryName) => loggers.CreateLogger($"{categoryName}/{node}");

    public void AddProvider(ILoggerProvider provider) => loggers.AddProvider(provider);

    public void Dispose()
    {
        // The inner factory is disposed by its owner.
    }
}
