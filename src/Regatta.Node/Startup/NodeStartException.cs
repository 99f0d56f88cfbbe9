namespace Regatta.Node.Startup;

/// <summary>The node cannot start with its configuration. The message tells the operator what to change.</summary>
public sealed class NodeStartException(string message, Exception? cause = null) : Exception(message, cause);
